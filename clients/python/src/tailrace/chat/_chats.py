"""A backend's chats, with the functions for its own routes and jobs."""

import base64
import contextlib
import re
from collections.abc import Iterator
from urllib.parse import unquote

from .._client import Client, Duration, StreamInfo, seconds_of
from .._errors import Json, TailraceError
from ._admission import Admission
from ._chat import Backend, Chat, discard, logged
from ._errors import BadRequestError, ChatError, LostHistoryError, backend_error_of, chat_error_of
from ._records import DEFAULT_IDLE_TTL_S, ChatKey, ChatStore, last_turn_ms, store_errors
from ._state import State
from ._values import present, shortened


class Chats:
    """Share one in a process. Each method raises `ChatError`, and is safe to repeat.

    Args:
        client: Needs `create`, `append`, `view` and `delete` on the users' prefixes.
        store: Keeps the history in your database. The cluster then holds only what is live.
        idle_ttl: The lifetime of an unused chat in the cluster, fixed at its creation.
        writer_timeout: The time until the answer of a dead backend is abandoned.
    """

    def __init__(
        self,
        client: Client,
        *,
        store: ChatStore | None = None,
        idle_ttl: Duration = DEFAULT_IDLE_TTL_S,
        writer_timeout: Duration = 15,
        chat_max_bytes: int = 64 << 20,
    ) -> None:
        times = seconds_of(idle_ttl), seconds_of(writer_timeout)
        self._backend = Backend(client, store, *times, chat_max_bytes, Admission(max(chat_max_bytes, 1 << 20)))

    async def read(self, prefix: str, chat_id: str) -> list[Json]:
        """Returns the messages. An answer that still runs has the `closeReason` "stopped" in its metadata."""
        with self._open(prefix, chat_id) as chat:

            async def read(state: State) -> State:
                await _check_exists(chat, state)
                return await chat.with_last_answer(state)

            return list((await chat.change(read)).messages)

    async def rename(self, prefix: str, chat_id: str, title: str) -> None:
        """Keeps the first 100 characters of the title."""
        with self._open(prefix, chat_id) as chat:

            async def append(state: State) -> bool | None:
                await _check_exists(chat, state)
                entry = chat.entry("title", state.turns[-1].answer_id, shortened(title))
                # A full chat can be renamed, but not for ever.
                if chat.log.size > 2 * self._backend.chat_max_bytes:
                    raise ChatError("tooLarge", "This chat is too large. Start a new one.")
                if state.title == entry["title"]:
                    return True
                # A list of the cluster's chats sees only the last record.
                time_ms = None if self._backend.store else await last_turn_ms(chat.stream)
                return await chat.append(entry | present({"lastTurnMs": time_ms})) or None

            await chat.change(append)

    async def delete(self, prefix: str, chat_id: str) -> None:
        """Deletes a chat with its answers and shares, and cancels its model."""
        client, store = self._backend.client, self._backend.store
        with self._open(prefix, chat_id) as chat:
            # The stream comes first, because its chat would move into the store again.
            await chat.stream.delete()
            await chat.check_not_moved()
            if store:
                with store_errors():
                    await store.delete(chat.key)
                await chat.wake()
                await client.stream(chat.name_in("live")).delete()
            for folder in ("answers", "shares"):
                async for info in client.list(f"{chat.name_in(folder)}/"):
                    await client.stream(info.name).delete()

    async def move_to_store(self, prefix: str) -> None:
        """For all users below a prefix: moves the cluster's chats, and the answers of dead backends, into the store.

        Call it every few minutes. It logs a failure, and continues with the other chats.
        """
        if self._backend.store is None:
            raise ValueError("Cannot move chats without a store. Pass one to Chats()")
        async with logged(f"list the chats below {prefix}"):
            async for info in self._backend.client.list(prefix):
                async with logged(f"move {info.name}"):
                    # The chat moves once it is copied back.
                    with contextlib.suppress(LostHistoryError):
                        await self._move(info)

    async def _move(self, info: StreamInfo) -> None:
        match = re.fullmatch(r"(.*)(?:chats/([\w-]+)|answers/([\w-]+)/[\w-]+)", info.name)
        if match is None or re.search(r"shares/[\w-]+/$", match[1]) or (match[3] and not info.close_reason):
            return
        segment = match[2] or match[3]
        chat_id = "" if segment == "_" else unquote(segment.replace("_", "%"), errors="surrogatepass")
        with self._open(match[1], chat_id) as chat:
            # A read would renew a stream that doesn't move, so that it would never expire.
            if await _stays(chat):
                return
            if not await chat.move_answer() or not match[2]:
                return
            if info.close_reason:
                # A backend may have died between moving a chat and deleting its stream.
                await discard(chat.stream)
            elif (left := await chat.stream.describe()) and not left.close_reason:
                # A move closes the stream, and deletes it.
                hint = "Read its turns with a backend without the store, then delete the stream"
                raise BadRequestError(f"The store already has another chat with its id. {hint}")

    @contextlib.contextmanager
    def _open(self, prefix: str, chat_id: str) -> Iterator[Chat]:
        try:
            with self._backend.admission.request(prefix) as hold:
                yield Chat(self._backend, ChatKey(prefix, chat_id), hold)
        except TailraceError as cause:
            raise chat_error_of(cause) from cause


async def _check_exists(chat: Chat, state: State) -> None:
    if not state.turns:
        await chat.check_not_moved()
        raise backend_error_of(ChatError("gone"), chat.backend.store)
    if not state.has_history:
        raise BadRequestError("This chat was written with history: false")


async def _stays(chat: Chat) -> bool:
    """Whether the chat's stream has other records, or those of a backend with `history: false`."""
    request = {"prefix": chat.stream.name, "pageSize": 1, "previewBytes": 1024}
    [found] = (await chat.stream._nodes.call("StreamService/ListStreams", request)).get("streams", [{}])
    if found.get("name") != chat.stream.name or "preview" not in found:
        return False
    preview = base64.b64decode(found["preview"])
    return not preview.startswith(b'{"chatId":') or preview.endswith(b'"kept":0,"added":[]}')
