"""Compacts an answer's chunks. A page that loses the stream compares place by place, so the result must be exact."""

import re
from typing import Any

from .._errors import Json

DELTA_FIELDS = {"text-delta": "delta", "reasoning-delta": "delta", "tool-input-delta": "inputTextDelta"}
_WHOLE_CONTENT = ("tool-input-available", "tool-input-error", "file", "reasoning-file")


class CompactChunks:
    def __init__(self) -> None:
        self.chunks: list[Json] = []
        self._places: dict[str, int] = {}

    def add(self, chunk: Json) -> None:
        if chunk.get("transient") is True:
            return
        if chunk["type"] == "reset-step":
            self._places.clear()
        subject = _subject_of(chunk)
        place = self._places.get(subject)
        if place is not None and (merged := _merge(self.chunks[place], chunk)):
            self.chunks[place] = merged
        else:
            self._places[subject] = len(self.chunks)
            self.chunks.append(chunk)


def is_content(chunk: Json) -> bool:
    """Whether the chunk has something that a model has produced."""
    field = DELTA_FIELDS.get(chunk["type"])
    return bool(chunk.get(field)) if field else chunk["type"] in _WHOLE_CONTENT


def _subject_of(chunk: Json) -> str:
    if "toolCallId" in chunk:
        return f"tool {chunk['toolCallId']}"
    if "id" in chunk:
        return re.sub(r"^(text|reasoning)-.*", r"\1", chunk["type"]) + f" {chunk['id']}"
    return "metadata" if "messageMetadata" in chunk else ""


def _merge(earlier: Json, later: Json) -> Json | None:
    kind, both = later["type"], earlier | later
    if earlier["type"] != kind:
        return None
    if (field := DELTA_FIELDS.get(kind)) and field in later:
        return both | {field: f"{earlier.get(field)}{later[field]}"}
    if kind == "tool-output-available":
        return both if later.get("preliminary") else None
    if kind == "message-metadata":
        return later if _overwrites(later, earlier) else None
    return both if "data" in later and isinstance(later.get("id"), str) else None


def _overwrites(later: Any, earlier: Any) -> bool:
    """The SDK merges metadata field by field."""
    if not isinstance(earlier, dict):
        return not isinstance(later, dict)
    return isinstance(later, dict) and all(key in later and _overwrites(later[key], earlier[key]) for key in earlier)
