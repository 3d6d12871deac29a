"""Serves a page's reads of a store."""

import json
import re

from .._errors import Json
from ._chat import Chat
from ._errors import BadRequestError
from ._records import store_errors
from ._values import present

_PAGE_MIN_LENGTH = 1 << 20
_LISTED_CHATS_MAX = 1_000


async def read_store(chat: Chat, body: Json) -> Json:
    store = chat.backend.store
    if store is None:
        return {"store": False}
    match body:
        case {"readChat": dict(read)} if re.match(r"\d{1,9}@", str(read.get("after", "0@")), re.ASCII):
            page = await _page_after(chat, read.get("after"))
            is_from_start = "after" not in read or page["records"][:1] == ["restart"]
            has_entry = any(
                json.loads(one["text"]).get("type") != "piece" for one in page["records"] if one != "restart"
            )
            if not is_from_start or has_entry or not await chat.stream.describe():
                return page
            # The chat is still in the cluster. Reading its log moves it.
            await chat.change(chat.with_last_answer)
            return await _page_after(chat, read.get("after"))
        case {"listChats": {"limit": int(limit)} as query} if 1 <= limit <= _LISTED_CHATS_MAX:
            with store_errors():
                try:
                    listed, token = await store.list(chat.key.owner, limit, str(query.get("pageToken") or "") or None)
                except ValueError as error:
                    raise BadRequestError(str(error)) from error
            chats = [one._asdict() | {"created": one.created.isoformat()} for one in listed]
            return present({"chats": chats, "nextPageToken": token})
    raise BadRequestError(f"readChat has a bad position, or listChats has no limit from 1 to {_LISTED_CHATS_MAX}")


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
