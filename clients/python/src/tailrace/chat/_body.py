"""Reads a request's JSON. A scan checks the limits while the bytes arrive, because parsing multiplies their memory."""

import asyncio
import codecs
import itertools
import json
import math
import re
from collections.abc import AsyncIterable
from typing import Any, NoReturn

from starlette.requests import ClientDisconnect

from ._admission import Holding
from ._errors import BadRequestError, ChatError, too_large
from ._limits import DEPTH_MAX, NAME_MAX_BYTES, NUMBER_MAX_LENGTH, TEXT_MAX_BYTES, VALUES_MAX
from ._values import narrowed

_BODY_EXTRA_BYTES = 1 << 20
"""A body with the whole history of a full chat still gets its proper error."""
_ESCAPED_MAX_BYTES = 65 << 20
"""Text counts three times toward this, or toward a higher limit of the body: an escape may triple a character."""
_STEP_BYTES = 32 << 10

_MALFORMED = "The body must be JSON in UTF-8, with finite numbers"
_TOO_DEEP = f"The body is nested deeper than the limit of {DEPTH_MAX}. Send flatter data"
_SEND_LESS = "Send less, or only the last message"

_DEPTH_STEPS = dict(zip(b"[{]}", (1, 1, -1, -1), strict=True))
_NO_BRACKETS = bytes(byte for byte in range(256) if byte not in _DEPTH_STEPS)
_AS_SPACES = bytes.maketrans(b'[]{},:"', b" " * 7)
_LARGE_EXPONENT = re.compile(rb"[eE]\+?\d{3}")


async def read_json(chunks: AsyncIterable[bytes], holding: Holding, chat_max_bytes: int) -> tuple[Any, int]:
    """Returns the value and the body's size. Raises ChatError if the body is malformed or exceeds a limit."""
    data, scan = bytearray(), _Scan()
    reading = asyncio.ensure_future(_read(chunks, data, scan, holding, chat_max_bytes))
    try:
        with holding.upload(reading.cancel):
            await asyncio.wait([reading])
        if reading.cancelled():
            raise ChatError("unavailable", "The upload has stalled while the server was busy. Try again.")
        size, text = reading.result(), data.decode("latin-1")
        data.clear()
        body = json.loads(text, parse_constant=_reject)
    except ValueError, ClientDisconnect:
        raise BadRequestError(_MALFORMED) from None
    finally:
        reading.cancel()
        # An error's traceback would keep the bytes.
        data.clear()
    if scan.max_depth > DEPTH_MAX and not (isinstance(body, dict) and isinstance(body.get("messages"), list)):
        raise BadRequestError(_TOO_DEEP)
    return body, size


async def _read(chunks: AsyncIterable[bytes], data: bytearray, scan: _Scan, hold: Holding, max_bytes: int) -> int:
    decoder, size = codecs.getincrementaldecoder("utf-8-sig")(), 0
    async for chunk in chunks:
        size += len(chunk)
        if size > max_bytes + _BODY_EXTRA_BYTES:
            raise too_large(max_bytes)
        hold(size)
        for at in range(0, len(chunk), _STEP_BYTES):
            step = chunk[at : at + _STEP_BYTES]
            scan.add(step)
            data += narrowed(decoder.decode(step))
            await asyncio.sleep(0)
    if size + 2 * scan.text_bytes > max(max_bytes + _BODY_EXTRA_BYTES, _ESCAPED_MAX_BYTES):
        raise too_large(max_bytes)
    decoder.decode(b"", final=True)
    return size


def _reject(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


class _Scan:
    """Measures JSON without checking its grammar."""

    def __init__(self) -> None:
        self.max_depth = self._depth = self._values = 0
        self.text_bytes = 0
        """Of the strings that have ended."""
        self._is_in_string = False
        self._string_bytes, self._is_text = 0, False
        """These two describe the current string, or else the last one."""
        self._escape = self._word = b""
        """A backslash, and a number or literal, that the next bytes continue."""

    def add(self, data: bytes) -> None:
        # Afterwards each quote begins or ends a string, and a string with an escape is not ASCII.
        data = (self._escape + data).replace(b"\\\\", b"\x80\x80").replace(b'\\"', b"\x80\x80")
        data, self._escape = (data[:-1], b"\\") if data.endswith(b"\\") else (data, b"")
        # `narrowed` would make a valid escape of this.
        if re.search(rb"\\[\x80-\xff]", data):
            raise BadRequestError(_MALFORMED)
        self._add_syntax(self._without_strings(data.replace(b"\\", b"\x80").replace(b"\x7f", b"\x80")))
        if self.max_depth > DEPTH_MAX + 1:
            raise BadRequestError(_TOO_DEEP)
        if self._values > VALUES_MAX:
            raise BadRequestError(f"The body has more values than the limit of {VALUES_MAX}. {_SEND_LESS}")
        if self.text_bytes + (self._string_bytes if self._is_in_string and self._is_text else 0) > TEXT_MAX_BYTES:
            raise BadRequestError(f"The body has more text than the limit of {TEXT_MAX_BYTES} bytes. {_SEND_LESS}")

    def _without_strings(self, data: bytes) -> bytes:
        syntax = []
        for at, stretch in enumerate(data.split(b'"')):
            if at > 0:
                self._is_in_string = not self._is_in_string
                if self._is_in_string:
                    self._string_bytes, self._is_text = 0, False
                    syntax.append(b'"')
                elif self._is_text:
                    self.text_bytes += self._string_bytes
            if self._is_in_string:
                self._string_bytes += len(stretch)
                self._is_text = self._is_text or not stretch.isascii()
            elif self._string_bytes > NAME_MAX_BYTES and b":" in stretch:
                raise BadRequestError(f"A field's name is longer than the limit of {NAME_MAX_BYTES} bytes")
            else:
                self.text_bytes += 0 if self._is_text else self._string_bytes * stretch.count(b":")
                syntax.append(stretch)
        return b"".join(syntax)

    def _add_syntax(self, syntax: bytes) -> None:
        self._values += sum(map(syntax.count, (b"[", b"{", b",")))
        steps = map(_DEPTH_STEPS.__getitem__, syntax.translate(None, _NO_BRACKETS))
        depths = list(itertools.accumulate(steps, initial=self._depth))
        self._depth, self.max_depth = depths[-1], max(self.max_depth, max(depths))
        spaced = self._word + syntax.translate(_AS_SPACES)
        words = spaced.split()
        if max(map(len, words), default=0) > NUMBER_MAX_LENGTH:
            raise BadRequestError(f"The body is not JSON, or a number is longer than the limit of {NUMBER_MAX_LENGTH}")
        self._word = words.pop() if words and not spaced[-1:].isspace() else b""
        # `json.loads` would accept 1e999, which can't be stored.
        if any(math.isinf(float(word)) for word in filter(_LARGE_EXPONENT.search, words)):
            raise BadRequestError(_MALFORMED)
