"""Decides what a page's question may hold.

A provider acts on some fields with the application's key. And a stored question that no model accepts would fail all
later ones.
"""

import ipaddress
import re

from .._errors import Json
from ._errors import BadRequestError
from ._limits import QUESTION_PARTS_MAX

_URL_CHECKED_LENGTH = 2_000
_FLAGS = re.ASCII | re.IGNORECASE
_ANY_URL = re.compile(r"data:[^,]*,|(?!data:)[a-zA-Z][\w+.-]*:\S")
_DATA_URL = re.compile(r"data:(?![^!-~]|/)[^,]{0,1000},(?!file-|assistant-|[a-z]{0,9}[\t\n\r])", _FLAGS)
"""OpenAI and Azure take data with these prefixes for a file's id. A URL parser drops tabs and line breaks."""
_WEB_URL = re.compile(
    r"https?://(?:[\w.~%:-]{0,500}@)?([\w.-]{1,253}|\[[\da-f:.]+\])(?::(\d{0,5}))?(?:[/?#]|\Z)", _FLAGS
)
_PROVIDER_HOST = "generativelanguage.googleapis.com"
"""Google reads the application's uploaded files at this host."""
_PROVIDER_FIELD = re.compile(r"provider[A-Z_]")
"""The prefix covers the SDK's later fields, and the spellings that Python's libraries accept."""
_HINT = "The backend's option trust_parts allows more"


def question_of(sent: Json, *, trusts_parts: bool) -> Json:
    """The question as it is stored."""
    if sent.get("role") != "user":
        raise BadRequestError('A question must have the role "user"')
    if len(sent["parts"]) > QUESTION_PARTS_MAX:
        raise BadRequestError(f"A question has more parts than the limit of {QUESTION_PARTS_MAX}")
    for part in sent["parts"]:
        if part["type"] == "text" and not isinstance(part.get("text"), str):
            raise BadRequestError("A text part needs a text")
        if part["type"] == "file":
            _check_file(part, trusts_parts)
    if trusts_parts:
        return sent
    parts = [part for part in sent["parts"] if part["type"] in ("text", "file") or part["type"].startswith("data-")]
    if sent["parts"] and not parts:
        raise BadRequestError(f"A question needs a text, file or data part. {_HINT}")
    return _without_provider_fields(sent) | {"parts": [_without_provider_fields(part) for part in parts]}


def _check_file(part: Json, trusts_parts: bool) -> None:
    if not isinstance(part.get("mediaType"), str) or not isinstance(part.get("filename"), str | None):
        raise BadRequestError("A file part needs a mediaType, and its filename must be a text")
    start = part["url"][:_URL_CHECKED_LENGTH] if isinstance(part.get("url"), str) else ""
    has_reference = part.get("providerReference") is not None
    if trusts_parts:
        if not (has_reference or _ANY_URL.prefixmatch(start)):
            raise BadRequestError("A file part needs an absolute url, or a providerReference")
    elif has_reference or not (_DATA_URL.prefixmatch(start) or _is_web_url(start)):
        raise BadRequestError(f"A file part needs a data: or web url, and can't name a provider's file. {_HINT}")


def _is_web_url(url: str) -> bool:
    """Accepts only what JavaScript can parse, because a backend in TypeScript may continue the chat."""
    match = _WEB_URL.prefixmatch(url)
    if match is None or int(match[2] or 0) > 0xFFFF:
        return False
    host = match[1].lower()
    labels = host.removesuffix(".").split(".")
    try:
        if host.startswith("["):
            ipaddress.IPv6Address(host[1:-1])
        elif re.fullmatch(r"\d+|0x[\da-f]*", labels[-1]):
            ipaddress.IPv4Address(host)
        decoded = [one[4:].encode().decode("punycode") for one in labels if one.startswith("xn--")]
    except ValueError:
        return False
    return ".".join(labels) != _PROVIDER_HOST and all(one.isprintable() and not one.isascii() for one in decoded)


def _without_provider_fields(value: Json) -> Json:
    copy = value.copy()
    for name in filter(_PROVIDER_FIELD.match, value):
        del copy[name]
    return copy
