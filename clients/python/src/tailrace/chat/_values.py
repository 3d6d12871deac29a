"""JSON and text as JavaScript has them, because a backend in TypeScript may continue the same chat."""

import json
import secrets
from typing import Any

from .._errors import Json

_PIECE_MAX_LENGTH = 192 << 10
"""A character takes at most four bytes in a piece, so a piece fits into a record of 1 MiB."""
_TITLE_MAX_UNITS = 100

_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def dumps(value: Any) -> str:
    """Escapes only what UTF-8 can't hold: unpaired surrogates."""
    return _encode(value).encode("utf-8", "backslashreplace").decode()


def present(fields: Json) -> Json:
    """Leaves out the fields that would be undefined."""
    return {name: value for name, value in fields.items() if value is not None}


def new_id() -> str:
    return secrets.token_hex(8)


def utf16_length(text: str) -> int:
    return len(text.encode("utf-16-le", "surrogatepass")) // 2


def shortened(title: str) -> str:
    title = title[:_TITLE_MAX_UNITS]
    while utf16_length(title) > _TITLE_MAX_UNITS:
        title = title[:-1]
    return title


def split(value: Json) -> list[Json]:
    """The value itself, or its pieces and their commit."""
    text = dumps(value)
    if len(text) <= _PIECE_MAX_LENGTH:
        return [value]
    piece_id, starts = new_id(), range(0, len(text), _PIECE_MAX_LENGTH)
    pieces: list[Json] = [{"type": "piece", "id": piece_id, "text": text[at : at + _PIECE_MAX_LENGTH]} for at in starts]
    return [*pieces, {"type": "commit", "id": piece_id, "pieces": len(pieces)}]


def join(waiting: dict[str, list[str]], record: Json) -> Json | None:
    """Returns the value that a record completes, if any. The pieces of several writers may be interleaved."""
    if record.get("type") == "piece":
        waiting.setdefault(record["id"], []).append(record["text"])
        return None
    if record.get("type") != "commit":
        return record
    texts = waiting.pop(record["id"], [])
    # A trim may have deleted the first pieces.
    return json.loads("".join(texts)) if len(texts) == record["pieces"] else None
