"""One chat during one request: its log, and the streams of its answers.

- An answer's stream is deleted only after its entry was acknowledged.
- The entry has the stream's chunks, so that tabs and history agree after a stop. A writer knows them only if all of its
  chunks were acknowledged.
- A change may begin from a guess of the log, because each append has its condition. Only an append confirms a guess.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from .._appends import records_of
from .._client import Client, Stream, settings_of
from .._errors import Json, PositionError, StreamClosedError, StreamExistsError, StreamNotFoundError, TailraceError
from .._tokens import encode_name
from ._admission import Admission
from ._chunks import CompactChunks
from ._errors import BadRequestError, ChatError, chat_error_of
from ._finished import KEPT_MAX_S, FinishedChats
from ._gate import QuestionGate
from ._log import ChatLog
from ._pace import Pace
from ._records import ChatKey, ChatStore, RecordsInStore, RecordsInStream, last_turn_ms, store_errors
from ._state import State
from ._stored_json import loads
from ._values import dumps, join, present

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
    finished: FinishedChats = field(default_factory=FinishedChats)
    gate: QuestionGate = field(default_factory=QuestionGate)


class OwnAnswer(NamedTuple):
    """An answer that its writer has closed as done."""

    answer_id: str
    stream_id: str
    chunks: list[Json]


class Chat:
    def __init__(self, backend: Backend, key: ChatKey, hold: Callable[[int], None]) -> None:
        self.backend, self.key, self._hold = backend, key, hold
        self.stream = backend.client.stream(self.name_in("chats"))
        self.answer("0" * 16)
        self._in_stream = ChatLog(RecordsInStream(self.stream, backend.idle_ttl_s), self._count)
        self.log = ChatLog(RecordsInStore(backend.store, key), self._count) if backend.store else self._in_stream
        self._known_until_s = time.monotonic() + KEPT_MAX_S
        self._may_have_leftovers = False
        """Whether this request has read turns, whose backends may have died and left streams behind."""

    def name_in(self, folder: str) -> str:
        return f"{self.key.owner}{folder}/{encode_name(self.key.id)}"

    def answer(self, answer_id: str) -> Stream:
        name = f"{self.name_in('answers')}/{encode_name(answer_id)}"
        if len(name) > _NAME_MAX_BYTES:
            raise BadRequestError(f"The chat's id is too long for a stream name of {_NAME_MAX_BYTES} bytes")
        return self.backend.client.stream(name)

    def entry(self, kind: str, answer_id: str, title: str) -> Json:
        return {"chatId": self.key.id, "answerId": answer_id, "title": title, "type": kind}

    def guess(self, has_seen: Callable[[State], bool]) -> bool:
        """Gives the log the state that a tab has seen, if this backend knows that without a read."""
        if finished := self.backend.finished.take(self.stream.name):
            if is_likely := has_seen(finished[0].state):
                self.log.restore(finished[0])
                self._known_until_s = finished[1]
            return is_likely
        # A chat that a store lacks may be in the cluster.
        return self.backend.store is None and has_seen(State())

    async def change[Result](
        self, decide: Callable[[State], Awaitable[Result | None]], guess: Callable[[], bool] = lambda: False
    ) -> Result:
        """Calls `decide` with the current state, and again while it returns None.

        Args:
            guess: Returns whether the log is probably current. It is then tried first, without a read.
        """
        async with self.backend.admission.turn(self.stream.name):
            appended = self.log.appended
            try:
                if guess() and (result := await decide(self.log.state())) and self.log.appended > appended:
                    return result
            except Exception as error:
                # The real log may lead to another decision. But after these errors, the append may be stored.
                is_unknown = isinstance(error, TailraceError) and error.may_be_stored
                if is_unknown or chat_error_of(error).reason == "unavailable":
                    raise
            for _ in range(_CHANGE_TRIES_MAX):
                state = await self.log.read_on()
                self._may_have_leftovers |= bool(state.turns)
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
        except StreamNotFoundError, PositionError:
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

    async def move_answer(self, own: OwnAnswer | None = None) -> bool:
        """Moves a closed last answer into the chat, and deletes needless streams. Returns whether the chat exists."""
        # The list comes first: a stream that was closed before the log was read can't be the answer of a later turn.
        listed = []
        if own is None or self._may_have_leftovers:
            async for info in self.backend.client.list(f"{self.name_in('answers')}/", newest_first=True):
                listed.append(info)
                if len(listed) == _LEFTOVERS_MAX:
                    break

        async def move(state: State) -> State | None:
            if own and own.answer_id == state.unmoved_id:
                entry = self.entry("answer", own.answer_id, state.title) | {"chunks": own.chunks, "closeReason": "done"}
                if not await self.append(entry):
                    return None
                # The next question may be waiting for this request's turn to end.
                if (snapshot := self.log.snapshot()).state.unmoved_id is None:
                    self.backend.finished.add(self.stream.name, snapshot, self._known_until_s)
                    return snapshot.state
                return state.after(entry)
            answer, is_running = await self.last_answer(state) if state.moves_answers else (None, False)
            if answer is None or is_running:
                return state
            return state.after(answer) if await self.append(answer) else None

        state = await self.change(move, lambda: own is not None)
        if state.has_history:
            last = state.turns[-1]
            # A page of version 0.3 reads its answer only from the stream.
            is_last_done = last.close_reason is not None and last.tab != "old"
            found = {info.name: (str(info.id), bool(info.close_reason)) for info in listed}
            if own:
                found[self.answer(own.answer_id).name] = own.stream_id, True
            for name, (stream_id, is_closed) in found.items():
                if is_last_done if name == self.answer(last.answer_id).name else is_closed:
                    await discard(self.backend.client.stream(name), stream_id)
        return bool(state.turns)

    async def wake(self) -> None:
        """Tells the tabs of a chat in a store to read it. A tab that misses this catches up later."""
        if self.backend.store is None:
            return
        live = self.backend.client.stream(self.name_in("live"))

        async def append() -> None:
            ttl_s = min(self.backend.idle_ttl_s or _LIVE_TTL_MAX_S, _LIVE_TTL_MAX_S)
            request = {"stream": live.name, "records": records_of([b"0"]), "settings": settings_of(ttl_s, 0, None)}
            with contextlib.suppress(StreamNotFoundError), live._appends.producer() as producer:
                await live._appends.send(request | {"streamId": None, "producer": {**producer, "sequence": 0}})
                return
            # A cluster may forbid appends to create streams.
            with contextlib.suppress(StreamExistsError):
                await live.create(idle_ttl=ttl_s, writer_timeout=0)
            await live.append("0")

        async with logged(f"wake the tabs by {live.name}"), asyncio.timeout(_WAKE_MAX_S):
            await append()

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
            created = datetime.fromtimestamp(time_ms / 1000, UTC)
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


async def discard(stream: Stream, stream_id: str | None = None) -> None:
    """Deletes a stream that would otherwise expire."""
    async with logged(f"delete {stream.name}"):
        with contextlib.suppress(StreamNotFoundError):
            request = present({"name": stream.name, "streamId": stream_id})
            await stream._nodes.call("StreamService/DeleteStream", request)


@contextlib.asynccontextmanager
async def logged(action: str) -> AsyncIterator[None]:
    """For work that a later request repeats."""
    try:
        yield
    except Exception:
        logger.exception("Cannot %s", action)
