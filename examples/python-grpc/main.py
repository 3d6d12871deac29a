"""Appends lines to a stream, and follows streams.

usage:
  main.py append STREAM             append each line of the input
  main.py tail STREAM OFFSET [END]  print records, and wait for more
"""

import os
import sys

import grpc

from client import Client, error_detail
from tailrace.v1.error_pb2 import Reason
from tailrace.v1.record_pb2 import Record

NODES = "http://127.0.0.1:8400,http://127.0.0.1:8410,http://127.0.0.1:8420"


def main() -> None:
    client = Client(os.environ.get("TAILRACE_NODES", NODES).split(","))
    try:
        match sys.argv[1:]:
            case ["append", stream]:
                for line in sys.stdin.buffer:
                    print(client.append(stream, Record(value=line.removesuffix(b"\n"))), flush=True)
            case ["tail", stream, start, *end]:
                for offset, record in client.tail(stream, int(start)):
                    print(offset, record.value.decode(errors="replace"), flush=True)
                    if end and offset + 1 == int(end[0]):
                        break
            case _:
                sys.exit(__doc__)
    except grpc.RpcError as error:
        sys.exit(explain(error))
    finally:
        client.close()


def explain(error: grpc.RpcError) -> str:
    """Adds the node's details to an error: its reason and hint."""
    detail = error_detail(error)
    return f"{Reason.Name(detail.reason)}: {error.details()}. {detail.todo}" if detail else str(error)


if __name__ == "__main__":
    main()
