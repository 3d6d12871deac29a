"""Writes a model's chunks to the stream of an answer."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterable, Mapping
from typing import Any

from .._client import settings_of
from .._errors import Json, StreamClosedError, StreamNotFoundError
from .._writer import Writer
from ._chat import Chat, OwnAnswer
from ._chunks import DELTA_FIELDS, CompactChunks
from ._errors import ChatError
from ._records import within_quota
from ._stored_json import loads
from ._values import dumps, new_id, split

_LIFETIME_FACTOR = 1.2
"""Expiry has a tolerance of 10%, and must not delete an abandoned answer before its chat."""
_JOINED_MAX_LENGTH = 16 << 10
_ANSWER_MAX_BYTES = 64 << 20
_KEPT_MAX_BYTES = 128 << 10
"""A larger answer is read back for its move, in steps. The limit is below the size of a piece."""


class AnswerWriter(Writer):
    def __init__(self, chat: Chat, *, awaits_admission: bool = True) -> None:
        self.answer_id = new_id()
        self.stream = chat.answer(self.answer_id)
        self.has_transient = False
        """Whether the answer has chunks that only its stream keeps."""
        self._backend = chat.backend
        self._last: Json = {}
        self._free_bytes = max(chat.backend.chat_max_bytes, _ANSWER_MAX_BYTES)
        super().__init__(self.stream._nodes, self.stream._appends, self.stream.name, {})
        self._awaits_admission = awaits_admission
        self._kept: list[bytes] | None = []
        self._kept_bytes = 0

    @property
    def is_created(self) -> bool:
        return self._sender is not None

    def own_answer(self) -> OwnAnswer | None:
        """None unless the stream is done, and has all chunks of this writer."""
        if self._kept is None or self._stream_id is None or self._error or self.close_reason != "done":
            return None
        compact = CompactChunks()
        for record in self._kept:
            compact.add(loads(record.decode()))
        return OwnAnswer(self.answer_id, self._stream_id, compact.chunks)

    async def create(self) -> None:
        """Keeps the stream alive until `release`, because storing a photo may outlast the writer timeout."""

        async def open_with(idle_ttl_s: float) -> None:
            self._settings = settings_of(idle_ttl_s, self._backend.writer_timeout_s, "application/json")
            with self._backend.gate.watching():
                await self._open()

        await within_quota(open_with, self._backend.idle_ttl_s, _LIFETIME_FACTOR)

    def release(self) -> None:
        if self._sender:
            self._sender.cancel()

    async def write_all(self, chunks: AsyncIterable[Any], continues: str | None) -> None:
        """Returns when the answer is done, stopped or deleted."""
        with contextlib.suppress(StreamClosedError, StreamNotFoundError):
            async with self, contextlib.aclosing(_normalized(chunks, continues, self.answer_id)) as normalized:
                async for chunk in normalized:
                    await self._write_chunk(chunk)
                    if chunk["type"] in ("error", "abort"):
                        raise ChatError("failed", chunk.get("errorText", "The model was aborted"))

    async def _write_chunk(self, chunk: Json) -> None:
        """Joins a delta with the one before it, while that waits for its tick."""
        field, last = DELTA_FIELDS.get(chunk["type"]), self._last
        is_same_part = field and self._buffer and not self._error and last | {field: chunk[field]} == chunk
        if field and is_same_part and len(last[field]) + len(chunk[field]) < _JOINED_MAX_LENGTH:
            chunk = chunk | {field: last[field] + chunk[field]}
            replaced = len(self._buffer.pop())
            self._buffer_bytes -= replaced
            self._free_bytes += replaced
            self._kept_bytes -= replaced
            if self._kept:
                self._kept.pop()
        self._last = chunk
        self.has_transient |= chunk.get("transient") is True
        text = dumps(chunk)
        for record in [text] if len(text) < _JOINED_MAX_LENGTH else map(dumps, split(chunk)):
            self._free_bytes -= len(data := record.encode())
            if self._free_bytes < 0:
                raise ChatError("tooLarge")
            self._kept_bytes += len(data)
            if self._kept_bytes > _KEPT_MAX_BYTES:
                self._kept = None
            elif self._kept is not None:
                self._kept.append(data)
            await self.write(data)


async def _normalized(chunks: AsyncIterable[Any], continues: str | None, answer_id: str) -> AsyncGenerator[Json]:
    """Gives the message one id from its first chunk on. Otherwise each replay would add a message."""
    message_id = None
    open_parts: set[tuple[str, object]] = set()
    try:
        async for given in chunks:
            chunk = _chunk_of(given)
            _check_delta(chunk, open_parts)
            is_start = chunk["type"] == "start"
            if message_id is None:
                message_id = continues or (is_start and chunk.get("messageId")) or answer_id
                if not is_start:
                    yield {"type": "start", "messageId": message_id}
            # Pydantic AI's "done" stands for the end of the response, and is no chunk of the SDK.
            if chunk["type"] != "done":
                yield chunk | {"messageId": message_id} if is_start else chunk
    finally:
        if hasattr(chunks, "aclose"):
            await chunks.aclose()


def _check_delta(chunk: Json, open_parts: set[tuple[str, object]]) -> None:
    """The page would drop the rest of the answer."""
    kind, _, step = chunk["type"].rpartition("-")
    part, field = (kind, chunk.get("id", chunk.get("toolCallId"))), DELTA_FIELDS.get(chunk["type"])
    if step == "start":
        open_parts.add(part)
    elif field and (part not in open_parts or not isinstance(chunk.get(field), str)):
        raise ValueError(f'A {kind}-delta needs a str in "{field}", and an earlier {kind}-start with the same id')


def _chunk_of(given: Any) -> Json:
    if hasattr(given, "model_dump"):
        given = given.model_dump(mode="json", by_alias=True, exclude_none=True)
        # Pydantic AI passes on the text of any exception, which is not meant for the user.
        if given.get("type") == "error":
            raise RuntimeError(f"The agent has failed: {given.get('errorText')}")
    if not isinstance(given, Mapping) or not isinstance(given.get("type"), str):
        raise TypeError(
            f'answer() must yield chunks of the AI SDK, such as {{"type": "text-delta", …}}, not {type(given)}'
        )
    return dict(given)
