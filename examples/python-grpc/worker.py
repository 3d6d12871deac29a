"""Works a queue of questions with asyncio, and writes each answer exactly once, to QUEUE/answers/OFFSET.

usage:
  worker.py QUEUE [COUNT]  stop after COUNT questions, or when the queue is closed and done
"""

import asyncio
import itertools
import math
import os
import sys
import time
import uuid
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import grpc
from main import NODES, explain

from client import ANSWER_TIMEOUT_S, CHANNEL_OPTIONS, RETRY_PAUSE_S, error_detail, is_passing
from tailrace.v1.consumer_pb2 import (
    AcknowledgeRecordsRequest,
    ExtendLeaseRequest,
    ReceiveRecordsRequest,
    ReleaseRecordsRequest,
)
from tailrace.v1.consumer_pb2_grpc import ConsumerServiceStub
from tailrace.v1.error_pb2 import REASON_OFFSET_TAKEN, REASON_STREAM_CLOSED
from tailrace.v1.log_pb2 import AppendRequest, Producer
from tailrace.v1.log_pb2_grpc import LogServiceStub
from tailrace.v1.record_pb2 import Record
from tailrace.v1.stream_pb2 import CLOSE_REASON_FAILED

GROUP = "answerers"
RETRY_MAX_S = 60


async def mock_model(question: str) -> AsyncIterator[str]:
    """Stands in for a language model: it repeats the question in capitals."""
    for word in question.upper().split():
        await asyncio.sleep(0.01)
        yield word


class Node:
    def __init__(self, url: str) -> None:
        address = urlsplit(url)
        self.channel = (
            grpc.aio.secure_channel(address.netloc, grpc.ssl_channel_credentials(), CHANNEL_OPTIONS)
            if address.scheme == "https"
            else grpc.aio.insecure_channel(address.netloc, CHANNEL_OPTIONS)
        )
        self.log = LogServiceStub(self.channel)
        self.consumers = ConsumerServiceStub(self.channel)


class Cluster:
    """Calls one node, and the next one if that fails. Any node forwards a request to the leader."""

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = itertools.cycle(nodes)
        self._node = next(self._nodes)

    async def call(self, method_of, request):
        deadline = time.monotonic() + RETRY_MAX_S
        while True:
            try:
                return await method_of(self._node)(request, timeout=ANSWER_TIMEOUT_S)
            except grpc.RpcError as error:
                if not is_passing(error) or time.monotonic() > deadline:
                    raise
            self._node = next(self._nodes)
            await asyncio.sleep(RETRY_PAUSE_S)


async def write_answer(cluster: Cluster, stream: str, tokens: AsyncIterator[str]) -> None:
    """Writes the tokens and closes the stream.

    The producer stores a repeated request once. The expected offset keeps a repeated job from writing a second answer.
    """
    producer = Producer(id=uuid.uuid4().bytes)

    async def append(**fields) -> None:
        await cluster.call(lambda node: node.log.Append, AppendRequest(stream=stream, **fields))

    try:
        async for token in tokens:
            await append(records=[Record(value=token.encode())], producer=producer, expected_offset=producer.sequence)
            producer.sequence += 1
        await append(close=True, expected_offset=producer.sequence)
    except grpc.RpcError as error:
        detail = error_detail(error)
        if not detail or detail.reason not in (REASON_OFFSET_TAKEN, REASON_STREAM_CLOSED):
            raise
        # A model can't continue the half answer of an earlier attempt. A closed stream keeps its first reason.
        await append(close=True, close_reason=CLOSE_REASON_FAILED)


async def work(cluster: Cluster, queue: str, count: float) -> None:
    """Answers one question at a time. Run it in several tasks or processes for more."""
    receive = ReceiveRecordsRequest(stream=queue, group=GROUP, max_records=1, wait_ms=5_000)
    while count > 0:
        got = await cluster.call(lambda node: node.consumers.ReceiveRecords, receive)
        if got.finished:
            return
        for job in got.records:
            lease = dict(
                stream=queue, stream_id=got.stream_id, group=GROUP, lease_id=got.lease_id, offsets=[job.offset]
            )
            stream = f"{queue}/answers/{job.offset}"
            question = job.record.value.decode(errors="replace")
            writing = asyncio.create_task(write_answer(cluster, stream, mock_model(question)))
            try:
                await asyncio.wait([writing], timeout=got.lease_ms / 3_000)
                while not writing.done():
                    await cluster.call(lambda node: node.consumers.ExtendLease, ExtendLeaseRequest(**lease))
                    await asyncio.wait([writing], timeout=got.lease_ms / 3_000)
            finally:
                writing.cancel()
            if error := writing.exception():
                print(f"Cannot write {stream}: {error}", file=sys.stderr)
                release = ReleaseRecordsRequest(**lease, delay_ms=5_000, error=str(error))
                await cluster.call(lambda node: node.consumers.ReleaseRecords, release)
            else:
                await cluster.call(lambda node: node.consumers.AcknowledgeRecords, AcknowledgeRecordsRequest(**lease))
                print(stream, flush=True)
                count -= 1


async def main(queue: str, count: str = "") -> None:
    nodes = [Node(url) for url in os.environ.get("TAILRACE_NODES", NODES).split(",")]
    try:
        await work(Cluster(nodes), queue, int(count) if count else math.inf)
    finally:
        for node in nodes:
            await node.channel.close()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except grpc.RpcError as error:
        sys.exit(explain(error))
