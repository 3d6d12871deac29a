"""Names and JWTs for the users of a backend."""

import base64
import json
import math
import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

import jwt

from ._client import Duration, seconds_of
from ._errors import Json

Operation = Literal["append", "view", "read", "create", "configure", "delete", "contribute", "observe", "administer"]

_SCOPE_CLAIM = "tailrace_scope"
_RESERVED_CLAIMS = frozenset({"iss", "sub", "aud", "exp", "iat", "nbf", "roles", _SCOPE_CLAIM})
_TOKEN_MAX_LENGTH = 16_384


def encode_name(name: str) -> str:
    """Turns any text, such as a user's id, into the segment of a stream's name that `{sub}` stands for in a rule."""
    if not isinstance(name, str):
        raise TypeError(f"Cannot encode a name of type {type(name).__name__}. Pass the id as a str")
    # JavaScript has no other form for a pair of surrogates than the character that it stands for.
    data = name.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass").encode("utf-8", "surrogatepass")
    return re.sub(rb"[^a-zA-Z0-9-]", lambda match: b"_%02X" % match[0][0], data).decode() or "_"


@dataclass(frozen=True)
class Scope:
    """Allows operations on streams. Names and patterns may have `{sub}` and `{claim.NAME}`."""

    allow: Sequence[Operation]
    streams: Sequence[str] = ()
    """Exact names. A `*` is rejected, so that an id from a request can't turn a name into a pattern."""
    patterns: Sequence[str] = ()
    """Such as `users/{sub}/*`."""


def sign_token(
    key: str | bytes | Mapping[str, Any],
    subject: str,
    *,
    scope: Sequence[Scope] | None = None,
    claims: Mapping[str, Any] | None = None,
    roles: Sequence[str] | None = None,
    lifetime: Duration = 900,
    issuer: str | None = None,
    audience: str = "tailrace",
) -> str:
    """Returns a JWT, without a call to the cluster. Anyone who has the key can act as any user.

    Args:
        key: The contents of the private key's file from `tailrace keys create`.
        subject: The user's id, not encoded.
        scope: Narrows what the policy allows the subject. An empty list allows nothing.

    Raises:
        ValueError: An argument is invalid. The message never quotes the key.
    """
    jwk, private_key = _load_key(key)
    names = {"iss": jwk.get("iss", "backend") if issuer is None else issuer, "sub": subject, "aud": audience}
    for name in [*names.values(), *_listed(roles or (), "roles")]:
        if not isinstance(name, str) or not re.fullmatch(r"[^\0-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]{1,1024}", name):
            raise _invalid(f"{name!r} is not a name", "Give a str of 1 to 1024 characters, without control characters")
    if reserved := _RESERVED_CLAIMS.intersection(claims or ()):
        raise _invalid(f'the claim "{min(reserved)}" is reserved', "Use the other arguments")
    if not 1 <= seconds_of(lifetime) < math.inf:
        raise _invalid(f"its lifetime is {lifetime}", "Give at least a second")
    now = int(time.time())
    payload = {**(claims or {}), **names, "iat": now, "exp": now + math.ceil(seconds_of(lifetime))}
    header = {"kid": jwk["kid"]} if "kid" in jwk else {}
    if roles is not None:
        payload["roles"] = list(roles)
    if scope is not None:
        payload[_SCOPE_CLAIM] = [_entry_of(entry) for entry in scope]
        # A node that doesn't know scopes must reject the token.
        header |= {"crit": [_SCOPE_CLAIM], _SCOPE_CLAIM: True}
    token = jwt.encode(payload, private_key, "ES256", header)
    if len(token) > _TOKEN_MAX_LENGTH:
        raise _invalid(f"it would exceed token_max_length, {_TOKEN_MAX_LENGTH}", "Give fewer claims, roles or streams")
    return token


def _entry_of(scope: Scope) -> Json:
    allow, streams = _listed(scope.allow, "allow"), _listed(scope.streams, "streams")
    if unknown := set(allow).difference(get_args(Operation)):
        raise _invalid(f"{min(unknown)!r} is not an operation", f"Use {', '.join(get_args(Operation))}")
    if any("*" in name for name in streams):
        raise _invalid('a name in streams has a "*"', "If you mean all streams with that prefix, put it into patterns")
    names = streams + _listed(scope.patterns, "patterns")
    if not names and not {"observe", "administer"}.issuperset(allow):
        raise _invalid("a scope names no stream", "Add streams or patterns")
    return {"allow": allow, "streams": names}


def _listed(values: Sequence[str], name: str) -> list[str]:
    # The characters of "users/*" would be patterns, and one of them allows everything.
    if isinstance(values, str):
        raise _invalid(f"{name} is a str", "Pass a list")
    return list(values)


def _load_key(key: str | bytes | Mapping[str, Any]) -> tuple[Mapping[str, Any], jwt.PyJWK]:
    hint = 'Pass the contents of the private key\'s file from "tailrace keys create"'
    try:
        jwk = _parse_key(key) if isinstance(key, str | bytes) else key
        if "keys" not in jwk and "d" in jwk:
            return jwk, jwt.PyJWK({name: jwk[name] for name in ("kty", "crv", "x", "y", "d")}, "ES256")
    except ValueError, KeyError, TypeError, jwt.PyJWTError:
        raise _invalid("the key is empty, a path, PEM, or otherwise no ES256 key in JSON (JWK)", hint) from None
    raise _invalid("the key is a public key", hint)


def _parse_key(key: str | bytes) -> Any:
    """Undoes what editors, environment files and secret stores do: other encodings, quotes, escapes and base64."""
    text = key.decode(json.detect_encoding(key)) if isinstance(key, bytes) else key
    if "{" not in text:
        # b64decode would read past the padding, and take the "n" of an escaped line break for data.
        data = base64.b64decode(re.sub(r"(?s)(=+).*", r"\1", text))
        text = data.decode(json.detect_encoding(data))
    text = text[text.index("{") : text.rindex("}") + 1]
    if re.prefixmatch(r'[^"]*\\"', text):
        text = re.sub(r'\\(["\\/])', r"\1", text)
    return json.loads(re.sub(r'("(?:\\.|[^"\\])*")|\\+[rnt]', r"\1", text))


def _invalid(why: str, hint: str) -> ValueError:
    return ValueError(f"Cannot sign the token: {why}. {hint}.")
