"""JSON and text as JavaScript has them, because a backend in TypeScript may continue the same chat."""

import json
import re
import secrets
from typing import Any

from .._errors import Json
from ._stored_json import loads

_PIECE_MAX_LENGTH = 192 << 10
"""A character takes at most four bytes in a piece, so a piece fits into a record of 1 MiB."""
_TITLE_MAX_UNITS = 100

_WIDE_MAX_LENGTH = 16 << 20
"""One emoji makes each character of a string take four bytes, also those of a photo in the same JSON."""
_ASTRAL = re.compile("[\U00010000-\U0010ffff]+")

_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
_encode_ascii = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def dumps(value: Any) -> str:
    """Escapes only what UTF-8 can't hold: unpaired surrogates. A very long result is ASCII."""
    text = _encode_ascii(value)
    if "\\u007f" in text:
        # DEL needs no escape, and one would make it six times as long.
        text = text.replace("\\\\", "\0").replace("\\u007f", "\x7f").replace("\0", "\\\\")
    if len(text) > _WIDE_MAX_LENGTH or "\\u" not in text:
        return text
    return _encode(value).encode("utf-8", "backslashreplace").decode()


def narrowed(text: str) -> bytes:
    """A stretch of JSON in Latin-1, with escapes for all other characters, so that it takes one byte for each."""
    if not text.isascii():
        text = _ASTRAL.sub(lambda match: _encode_ascii(match[0])[1:-1], text)
    return text.encode("latin-1", "backslashreplace")


def values_in(value: Any) -> int:
    """The number of values inside a value. An empty array or object counts as if it had one, as in the body's scan."""
    count, level = 0, [value]
    while containers := [one for one in level if type(one) is dict or type(one) is list]:
        level = [*(one.values() if type(one) is dict else one) for one in containers]
        count += len(level) + len(containers) - sum(map(bool, containers))
    return count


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
    if len(texts) != record["pieces"]:
        return None
    value: Json = loads("".join([text if text.isascii() else narrowed(text).decode("latin-1") for text in texts]))
    return value
