"""The two places for a chat's records: a stream, or the application's database.

A position is `OFFSET@TAG`. The tag tells the record from that of an earlier chat with the same id.
"""

import base64
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple, Protocol

from .._client import Stream, settings_of
from .._errors import ConflictError, InvalidRequestError, Json, PositionError, StreamExistsError, StreamNotFoundError
from .._reader import Position
from .._tokens import encode_name
from ._errors import ChatError, LostHistoryError
from ._stored_json import loads
from ._values import utf16_length

DEFAULT_IDLE_TTL_S = 24 * 3600
NO_TURN_PATTERN = (
    r'^\{(?:\s*"\w+":\s*(?:"(?:[^"\\]|\\.)*"|0|\[\{"id":\s*"reload"[^\]]*\]\}\]),)*\s*"type":\s*"(?:title|piece)"'
)
"""Matches the start of a rename or a piece. It skips only the header and the fields for old pages, never a message."""


class ChatKey(NamedTuple):
    owner: str
    """The user's prefix."""
    id: str


class ListedChat(NamedTuple):
    id: str
    title: str
    created: datetime


ChatPage = tuple[list[ListedChat], str | None]
"""Chats, and the next page's token."""


@dataclass(frozen=True, slots=True)
class NewRecord:
    text: str
    """JSON of less than 1 MiB."""
    title: str
    """The chat's title from this record on."""
    tag: str
    previous_tag: str | None
    created: datetime | None
    """The record's time, if its chat moves from the cluster. The first record has the chat's creation time."""


class ChatStore(Protocol):
    """Keeps the chats of all users, each as a list of records.

    A store may also have `list_by_last_turn`: like `list`, by the last record that is neither a rename nor a piece.
    Without it, such lists are newest first.
    """

    def read(self, chat: ChatKey, start: int) -> AsyncIterator[str]:
        """Yields the texts from this offset on. It must see all acknowledged appends. The caller may stop early."""
        ...

    async def append(self, chat: ChatKey, offset: int, record: NewRecord) -> bool:
        """Returns False, and stores nothing, unless the chat has `offset` records, and ends in `previous_tag`."""
        ...

    async def list(self, owner: str, limit: int, page_token: str | None) -> ChatPage:
        """Returns the owner's chats, newest first, and the next page's token. Raises ValueError for a bad token."""
        ...

    async def delete(self, chat: ChatKey) -> None: ...


class ChatRecord(NamedTuple):
    text: str
    position: str


class Records(Protocol):
    def read(self, after: str | None) -> AsyncIterator[ChatRecord | None]:
        """If the chat lacks the position, yields None, and then all records."""
        ...

    async def append(self, after: str | None, text: str, title: str, created: datetime | None) -> str | None:
        """Returns the record's position, or None if the chat doesn't end at `after`."""
        ...


class RecordsInStream:
    def __init__(self, stream: Stream, idle_ttl_s: float) -> None:
        self._stream, self._idle_ttl_s = stream, idle_ttl_s

    async def read(self, after: str | None) -> AsyncIterator[ChatRecord | None]:
        start = Position(offset_after(after), int(after.split("@")[1])) if after else None
        is_empty = after is None
        try:
            async for record in self._stream.read(start or "earliest"):
                is_empty = False
                yield ChatRecord(record.text, f"{record.offset}@{record.position.stream_id}")
            if is_empty:
                await self._describe_unless_lost()
        except (StreamNotFoundError, PositionError) as error:
            if after is None and isinstance(error, PositionError):
                raise
            yield None
            if after is not None:
                async for one in self.read(None):
                    yield one

    async def append(self, after: str | None, text: str, title: str, created: datetime | None) -> str | None:
        try:
            # With the stream's id, a late append can't revive a deleted chat.
            offset, stream_id = (offset_after(after), int(after.split("@")[1])) if after else await self._create()
            return f"{await self._stream.append(text, expected_offset=offset, stream_id=stream_id)}@{stream_id}"
        except ConflictError, StreamNotFoundError:
            return None

    async def _create(self) -> tuple[int, int]:
        def create(ttl_s: float) -> Awaitable[Json]:
            request = {"name": self._stream.name, "settings": settings_of(ttl_s, 0, "application/json")}
            return self._stream._nodes.call("StreamService/CreateStream", request)

        stream = None
        with contextlib.suppress(StreamExistsError):
            stream = (await within_quota(create, self._idle_ttl_s))["stream"]
        if stream is None or stream.get("branches"):
            stream = await self._describe_unless_lost()
        # A trim may have deleted all records.
        return int(stream.get("logStart", 0)), int(stream["id"])

    async def _describe_unless_lost(self) -> Json:
        """Any record would keep `tailrace copy` from restoring the lost ones. A trim keeps the offsets."""
        stream: Json = (await self._stream._nodes.call("StreamService/GetStream", {"name": self._stream.name}))[
            "stream"
        ]
        if stream.get("branches") and int(stream.get("highWatermark", 0)) == 0:
            raise LostHistoryError
        return stream


async def last_turn_ms(stream: Stream) -> int | None:
    """When the last question or answer was appended, in milliseconds since 1970. None if the stream has neither."""
    request = {"stream": stream.name, "maxRecords": 1, "consistency": "CONSISTENCY_LINEARIZABLE"}
    start = {"beforeEnd": 1}
    with contextlib.suppress(StreamNotFoundError, PositionError):
        while batches := (await stream._nodes.call("LogService/Read", request | {"start": start})).get("batches"):
            text = base64.b64decode(batches[0]["records"][0].get("value", "")).decode()
            if not re.prefixmatch(NO_TURN_PATTERN, text):
                appended = datetime.fromisoformat(batches[0]["appendTime"])
                return int(appended.replace(microsecond=0).timestamp()) * 1000 + appended.microsecond // 1000
            if isinstance(time_ms := loads(text).get("lastTurnMs"), int):
                return time_ms
            if (offset := int(batches[0].get("startOffset", 0))) == 0:
                break
            start = {"offset": offset - 1}
    return None


async def within_quota[Result](
    create: Callable[[float], Awaitable[Result]], idle_ttl_s: float, factor: float = 1
) -> Result:
    """Creates a stream with a lifetime. The factor, and then the default lifetime, give way to a quota's lifetime."""
    *preferred, last = dict.fromkeys([idle_ttl_s * factor, idle_ttl_s, *([0] * (idle_ttl_s == DEFAULT_IDLE_TTL_S))])
    for ttl_s in preferred:
        try:
            return await create(ttl_s)
        except InvalidRequestError as error:
            if error.detail.get("field") != "settings.idle_ttl_s":
                raise
    return await create(last)


class RecordsInStore:
    def __init__(self, store: ChatStore, chat: ChatKey) -> None:
        self._store, self._chat = store, chat

    async def read(self, after: str | None) -> AsyncIterator[ChatRecord | None]:
        if after is not None:
            records = self._read_from(offset_after(after) - 1)
            first = await anext(records, None)
            if first is None or first.position != after:
                yield None
                records = self._read_from(0)
        else:
            records = self._read_from(0)
        async for record in records:
            yield record

    async def _read_from(self, offset: int) -> AsyncIterator[ChatRecord]:
        with store_errors():
            async for text in self._store.read(self._chat, offset):
                yield ChatRecord(text, f"{offset}@{_tag_of(text)}")
                offset += 1

    async def append(self, after: str | None, text: str, title: str, created: datetime | None) -> str | None:
        offset, record = (
            offset_after(after),
            NewRecord(text, title, _tag_of(text), after and after.split("@")[1], created),
        )
        with store_errors():
            return f"{offset}@{record.tag}" if await self._store.append(self._chat, offset, record) else None


@contextlib.contextmanager
def store_errors() -> Iterator[None]:
    """A store may raise its own ChatError, for example for a quota."""
    try:
        yield
    except ChatError:
        raise
    except Exception as cause:
        raise ChatError("unavailable") from cause


def offset_after(position: str | None) -> int:
    return int(position.split("@")[0]) + 1 if position else 0


def _tag_of(text: str) -> str:
    return f"{utf16_length(text)}-{encode_name(loads(text)['answerId'])}"
