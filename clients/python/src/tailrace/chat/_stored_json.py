"""Parses stored JSON. Version 0.4 has stored questions of any depth, which Python's stack can't follow."""

import itertools
import json
import re
from typing import Any

_DEPTH_MAX = 200
_STRING = r'"[^"\\]*(?:\\.[^"\\]*)*"'
_STEPS = {"[": 1, "{": 1, "]": -1, "}": -1}


def loads(text: str) -> Any:
    """A list or an object below `_DEPTH_MAX` becomes None."""
    return json.loads(_pruned(text) if _is_too_deep(text) else text)


def _is_too_deep(text: str) -> bool:
    if text.count("[") + text.count("{") <= _DEPTH_MAX:
        return False
    # Without escapes, every second stretch between quotes is outside the strings.
    outside = "".join(text.replace("\\\\", "").replace('\\"', "").split('"')[::2])
    return max(itertools.accumulate(filter(None, map(_STEPS.get, outside))), default=0) > _DEPTH_MAX


def _pruned(text: str) -> str:
    kept, start, depth = [], 0, 0
    for token in re.finditer(rf"{_STRING}|[\[\]{{}}]", text):
        step = _STEPS.get(token[0], 0)
        depth += step
        if (step, depth) == (1, _DEPTH_MAX + 1):
            kept += [text[start : token.start()], "null"]
        elif (step, depth) == (-1, _DEPTH_MAX):
            start = token.end()
    return "".join(kept) + text[start:]
