"""Serves a page's reads of a store."""

import re
from typing import Any

from .._errors import Json
from ._chat import Chat
from ._errors import BadRequestError
from ._records import ChatStore, store_errors
from ._stored_json import loads
from ._values import present

_PAGE_MIN_LENGTH = 1 << 20
_LISTED_CHATS_MAX = 1_000


async def read_store(chat: Chat, body: Json) -> Json:
    problem = _problem_of_read(body["readChat"]) if "readChat" in body else _problem_of_list(body["listChats"])
    if problem:
        raise BadRequestError(problem)
    store = chat.backend.store
    if store is None:
        return {"store": False}
    if "readChat" not in body:
        return await _list(store, chat.key.owner, body["listChats"])
    after = body["readChat"].get("after")
    page = await _page_after(chat, after)
    is_from_start = after is None or page["records"][:1] == ["restart"]
    has_entry = any(loads(one["text"]).get("type") != "piece" for one in page["records"] if one != "restart")
    if not is_from_start or has_entry or not await chat.stream.describe():
        return page
    # The chat is still in the cluster. Reading its log moves it.
    await chat.change(chat.with_last_answer)
    return await _page_after(chat, after)


def _problem_of_read(read: Any) -> str | None:
    after = read.get("after", "0@") if isinstance(read, dict) else None
    if isinstance(after, str) and re.prefixmatch(r"\d{1,9}@", after, re.ASCII):
        return None
    return "readChat must be an object, and its after must be a record's position"


def _problem_of_list(query: Any) -> str | None:
    limit = query.get("limit") if isinstance(query, dict) else None
    # JavaScript can't tell 1.0 from 1, and Python takes True for 1.
    if not isinstance(limit, int | float) or isinstance(limit, bool) or limit not in range(1, _LISTED_CHATS_MAX + 1):
        return f"listChats needs a limit from 1 to {_LISTED_CHATS_MAX}"
    if not isinstance(query.get("pageToken", ""), str):
        return "The pageToken of listChats must be a text"
    if query.get("order", "newest") not in ("newest", "lastTurn"):
        return 'The order of listChats must be "newest" or "lastTurn"'
    return None


async def _list(store: ChatStore, owner: str, query: Json) -> Json:
    by_last_turn = getattr(store, "list_by_last_turn", None) if query.get("order") == "lastTurn" else None
    with store_errors():
        try:
            listed, token = await (by_last_turn or store.list)(
                owner, int(query["limit"]), query.get("pageToken") or None
            )
        except ValueError as error:
            # The message may quote a token with an unpaired surrogate.
            raise BadRequestError(str(error).encode(errors="replace").decode()) from error
    chats = [one._asdict() | {"created": one.created.isoformat()} for one in listed]
    return present({"chats": chats, "nextPageToken": token, "order": "lastTurn" if by_last_turn else None})


async def _page_after(chat: Chat, after: str | None) -> Json:
    records: list[Json | str] = []
    length = 0
    async with chat.backend.admission.turn(chat.stream.name):
        async for record in chat.log.records.read(after):
            records.append(record._asdict() if record else "restart")
            length += len(record.text) if record else 0
            if length >= _PAGE_MIN_LENGTH:
                break
    return {"records": records, "more": length >= _PAGE_MIN_LENGTH}
