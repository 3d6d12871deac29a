"""A client for the streams of a tailrace cluster."""

import time
import uuid
from collections.abc import Iterator
from urllib.parse import urlsplit

import grpc
from grpc_status import rpc_status

from tailrace.v1.error_pb2 import ErrorDetail
from tailrace.v1.log_pb2 import (
    ROUTING_REFUSE,
    TAIL_END_REASON_CLOSED,
    TAIL_END_REASON_DELETED,
    AppendRequest,
    Position,
    Producer,
    TailRequest,
    TailStart,
)
from tailrace.v1.log_pb2_grpc import LogServiceStub
from tailrace.v1.record_pb2 import Record

ANSWER_TIMEOUT_S = 10
RETRY_PAUSE_S = 0.1

# Without pings, a tail doesn't notice that its node has lost power.
CHANNEL_OPTIONS = [("grpc.keepalive_time_ms", 20_000), ("grpc.keepalive_timeout_ms", 10_000)]


class Client:
    """Calls one node of a cluster, and another one if that fails. Use one client per thread."""

    def __init__(self, nodes: list[str]) -> None:
        """Takes the URLs of the nodes, such as http://127.0.0.1:8400. A subset of the nodes is enough."""
        self._nodes = nodes
        self._node = nodes[0]
        self._tries = 0
        self._channels: dict[str, grpc.Channel] = {}
        self._producers: dict[str, Producer] = {}

    def close(self) -> None:
        for channel in self._channels.values():
            channel.close()

    def append(self, stream: str, record: Record, timeout_s: float = 60) -> int:
        """Stores a record and returns its offset.

        If a response is lost, the record is sent again until the timeout. The producer ensures that it is stored once.
        """
        producer = self._producers.setdefault(stream, Producer(id=uuid.uuid4().bytes))
        # A follower returns the leader's address, and the client connects there. By default, it would forward the
        # request.
        request = AppendRequest(stream=stream, records=[record], producer=producer, routing=ROUTING_REFUSE)
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                response = self._log().Append(request, timeout=ANSWER_TIMEOUT_S)
                producer.sequence += 1
                return response.start_offset
            except grpc.RpcError as error:
                if is_passing(error) and time.monotonic() < deadline:
                    self._change_node(error_detail(error))
                    continue
                # The record may still be on its way. The next append uses a higher epoch, which fences off this
                # attempt.
                producer.epoch += 1
                producer.sequence = 0
                raise

    def tail(self, stream: str, offset: int) -> Iterator[tuple[int, Record]]:
        """Yields each record from an offset on, with its offset, until the stream is closed or deleted.

        After a lost connection it continues with the next record.
        """
        while True:
            start = TailStart(stream=stream, start=Position(offset=offset))
            detail = None
            try:
                for frame in self._log().Tail(TailRequest(streams=[start])):
                    if frame.end.reason in (TAIL_END_REASON_CLOSED, TAIL_END_REASON_DELETED):
                        return
                    for record in frame.batch.records:
                        yield offset, record
                        offset += 1
            except grpc.RpcError as error:
                if not is_passing(error):
                    raise
                detail = error_detail(error)
            # A node that stops ends the tail without an error.
            self._change_node(detail)

    def _change_node(self, detail: ErrorDetail | None) -> None:
        if detail and detail.leader.url:
            self._node = detail.leader.url
        else:
            self._tries += 1
            self._node = self._nodes[self._tries % len(self._nodes)]
        time.sleep(RETRY_PAUSE_S)

    def _log(self) -> LogServiceStub:
        if self._node not in self._channels:
            address = urlsplit(self._node)
            self._channels[self._node] = (
                grpc.secure_channel(address.netloc, grpc.ssl_channel_credentials(), CHANNEL_OPTIONS)
                if address.scheme == "https"
                else grpc.insecure_channel(address.netloc, CHANNEL_OPTIONS)
            )
        return LogServiceStub(self._channels[self._node])


def error_detail(error: grpc.RpcError) -> ErrorDetail | None:
    """Returns the details that the node attached to an error, or None for connection and proxy errors."""
    status = rpc_status.from_call(error)
    for any_detail in status.details if status else []:
        detail = ErrorDetail()
        if any_detail.Unpack(detail):
            return detail
    return None


def is_passing(error: grpc.RpcError) -> bool:
    """Returns whether the connection failed or the node can't serve the request now."""
    return error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
