"""One chat during one request: its log, and the streams of its answers.

- An answer's stream is deleted only after its entry was acknowledged.
- The entry has the stream's chunks, not the writer's, so that tabs and history agree after a stop.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import TypeVar

from .._client import Client, Stream
from .._errors import Json, PositionError, StreamClosedError, StreamExistsError, StreamNotFoundError, TailraceError
from .._tokens import encode_name
from ._admission import Admission
from ._chunks import CompactChunks
from ._errors import BadRequestError, ChatError
from ._log import ChatLog
from ._pace import Pace
from ._records import ChatKey, ChatStore, RecordsInStore, RecordsInStream, last_turn_ms, store_errors
from ._state import State
from ._stored_json import loads
from ._values import dumps, join

Result = TypeVar("Result")
logger = logging.getLogger("tailrace.chat")

_NAME_MAX_BYTES = 255
_CHANGE_TRIES_MAX = 10
_LIVE_TTL_MAX_S = 600
_WAKE_MAX_S = 2
_LEFTOVERS_MAX = 20
_MISSING_STORE = "This chat is in a store, and this backend has none. Give it the option store, or try again later."


@dataclass(frozen=True)
class Backend:
    client: Client
    store: ChatStore | None
    idle_ttl_s: float
    writer_timeout_s: float
    chat_max_bytes: int
    admission: Admission


class Chat:
    def __init__(self, backend: Backend, key: ChatKey, hold: Callable[[int], None]) -> None:
        self.backend, self.key, self._hold = backend, key, hold
        self.stream = backend.client.stream(self.name_in("chats"))
        self.answer("0" * 16)
        self._in_stream = ChatLog(RecordsInStream(self.stream, backend.idle_ttl_s), self._count)
        self.log = ChatLog(RecordsInStore(backend.store, key), self._count) if backend.store else self._in_stream

    def name_in(self, folder: str) -> str:
        return f"{self.key.owner}{folder}/{encode_name(self.key.id)}"

    def answer(self, answer_id: str) -> Stream:
        name = f"{self.name_in('answers')}/{encode_name(answer_id)}"
        if len(name) > _NAME_MAX_BYTES:
            raise BadRequestError(f"The chat's id is too long for a stream name of {_NAME_MAX_BYTES} bytes")
        return self.backend.client.stream(name)

    def entry(self, kind: str, answer_id: str, title: str) -> Json:
        return {"chatId": self.key.id, "answerId": answer_id, "title": title, "type": kind}

    async def change(self, decide: Callable[[State], Awaitable[Result | None]]) -> Result:
        """Calls `decide` with the current state, and again while it returns None."""
        async with self.backend.admission.turn(self.stream.name):
            for _ in range(_CHANGE_TRIES_MAX):
                state = await self.log.read_on()
                if self.backend.store and not state.turns and await self._move_to_store(self.backend.store):
                    continue
                if (result := await decide(state)) is not None:
                    return result
        raise ChatError("unavailable")

    async def append(self, entry: Json) -> bool:
        try:
            return await self.log.append(entry, self._check_room)
        except StreamClosedError as cause:
            # A move into a store begins by closing the chat's stream.
            raise ChatError("unavailable", _MISSING_STORE) from cause

    async def check_not_moved(self, *, was_in_store: bool = False) -> None:
        """For a chat that seems not to exist. Raises if it is in a store that this backend lacks.

        Args:
            was_in_store: The page's word. Otherwise only the stream that wakes the tabs of a store tells.
        """
        live = self.backend.client.stream(self.name_in("live"))
        if self.backend.store is None and (was_in_store or await live.describe()):
            raise ChatError("unavailable", _MISSING_STORE)

    async def last_answer(self, state: State) -> tuple[Json | None, bool]:
        """The entry of an unmoved answer, and whether it still runs. A running one counts as stopped."""
        if state.unmoved_id is None:
            return None, False
        compact, reader = CompactChunks(), self.answer(state.unmoved_id).read(0)
        pieces: dict[str, list[str]] = {}
        pace = Pace()
        try:
            async for record in reader:
                if chunk := join(pieces, loads(record.text)):
                    compact.add(chunk)
                await pace.step()
            close_reason = reader.close_reason
        except (StreamNotFoundError, PositionError):
            close_reason = "abandoned"
        # Without a message, nothing would mark the end between two questions.
        if not compact.chunks and close_reason != "done" and not state.turns[-1].continues and state.moves_answers:
            compact.add({"type": "start", "messageId": state.unmoved_id})
        fields = {"chunks": compact.chunks, "closeReason": close_reason or "stopped"}
        return self.entry("answer", state.unmoved_id, state.title) | fields, close_reason is None

    async def with_last_answer(self, state: State) -> State:
        answer, _ = await self.last_answer(state)
        return state.after(answer) if answer else state

    async def stop(self, answer_id: str) -> None:
        with contextlib.suppress(StreamNotFoundError):
            await self.answer(answer_id).close("stopped")

    async def move_answer(self) -> bool:
        """Moves a closed last answer into the chat, and deletes needless streams. Returns whether the chat exists."""
        # The list comes first: a stream that was closed before the log was read can't be the answer of a later turn.
        listed = []
        async for info in self.backend.client.list(f"{self.name_in('answers')}/", newest_first=True):
            listed.append(info)
            if len(listed) == _LEFTOVERS_MAX:
                break

        async def move(state: State) -> State | None:
            answer, is_running = await self.last_answer(state) if state.moves_answers else (None, False)
            if answer is None or is_running:
                return state
            return state.after(answer) if await self.append(answer) else None

        state = await self.change(move)
        if state.has_history:
            last = state.turns[-1]
            # A page of version 0.3 reads its answer only from the stream.
            is_last_done = last.close_reason is not None and last.tab != "old"
            for info in listed:
                if is_last_done if info.name == self.answer(last.answer_id).name else info.close_reason:
                    await discard(self.backend.client.stream(info.name))
        return bool(state.turns)

    async def wake(self) -> None:
        """Tells the tabs of a chat in a store to read it. A tab that misses this catches up later."""
        if self.backend.store is None:
            return
        live = self.backend.client.stream(self.name_in("live"))

        async def append() -> None:
            with contextlib.suppress(StreamExistsError):
                ttl_s = min(self.backend.idle_ttl_s or _LIVE_TTL_MAX_S, _LIVE_TTL_MAX_S)
                await live.create(idle_ttl=ttl_s, writer_timeout=0)
            await live.append("0")

        async with logged(f"wake the tabs by {live.name}"):
            await asyncio.wait_for(append(), _WAKE_MAX_S)

    def _count(self, size: int) -> None:
        # The last answer and lost pieces may exceed the limit. Anything more was appended by another writer.
        if size > 3 * self.backend.chat_max_bytes:
            raise ChatError("tooLarge", "This chat is too large. Start a new one.")
        self._hold(size)

    async def _check_room(self, size: int) -> None:
        """The pieces of a rejected photo must not fill a quota. The appends enforce it anyway."""
        if self.backend.store is None:
            with contextlib.suppress(TailraceError):
                found = await self.stream._nodes.call("StreamService/GetQuotaUsage", {"prefix": self.stream.name})
                for usage in found.get("usage", ()):
                    if 0 < int(usage["quota"].get("maxBytes", 0)) < int(usage.get("storedBytes", 0)) + size:
                        raise ChatError("quota")

    async def _move_to_store(self, store: ChatStore) -> bool:
        """Moves a chat that the store lacks out of the cluster. Returns whether the store may have changed."""
        if not (await self._in_stream.read_on()).has_history:
            return False
        # From here on, a backend without the store can't add a turn that would be lost.
        with contextlib.suppress(StreamNotFoundError):
            await self.stream.close()
        state = await self._in_stream.read_on()
        if not state.turns:
            return True
        await self.stop(state.turns[-1].answer_id)
        messages = (await self.with_last_answer(state)).messages
        seed = self.entry("seed", state.turns[-1].answer_id, state.title) | {"messages": messages}
        info = await self.stream.describe()
        if info is None:
            return True
        created = info.created
        if hasattr(store, "list_by_last_turn") and (time_ms := await last_turn_ms(self.stream)):
            # An empty piece has the creation time, so that the seed's row can have the time of the last turn.
            piece = self.entry("piece", state.turns[-1].answer_id, state.title) | {"id": "", "text": ""}
            await self.log.records.append(None, dumps(piece), state.title, created)
            created = datetime.fromtimestamp(time_ms / 1000, timezone.utc)
        if not await self.log.append(seed, self._check_room, created):
            return True
        # A deletion begins with the stream. If one has run meanwhile, the append has brought the chat back.
        if await self.stream.describe():
            await discard(self.stream)
        else:
            with store_errors():
                await store.delete(self.key)
        for turn in state.turns[-_LEFTOVERS_MAX:]:
            if turn.close_reason is None:
                await discard(self.answer(turn.answer_id))
        return True


async def discard(stream: Stream) -> None:
    """Deletes a stream that would otherwise expire."""
    async with logged(f"delete {stream.name}"):
        await stream.delete()


@contextlib.asynccontextmanager
async def logged(action: str) -> AsyncIterator[None]:
    """For work that a later request repeats."""
    try:
        yield
    except Exception:
        logger.exception("Cannot %s", action)
