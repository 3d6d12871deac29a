"""The vectors that the TypeScript client passes too."""

import base64
import json
import re

import jwt
import pytest
from conftest import ROOT
from cryptography.hazmat.primitives.asymmetric import ec

from tailrace import Scope, encode_name, sign_token
from tailrace.chat import ChatError, _limits
from tailrace.chat._admission import Admission
from tailrace.chat._body import read_json
from tailrace.chat._chunks import CompactChunks
from tailrace.chat._request import TurnRequest
from tailrace.chat._state import State
from tailrace.chat._values import dumps, join, split

TOKENS = json.loads((ROOT / "docs/reference/token-vectors.json").read_bytes())
CHATS = json.loads((ROOT / "docs/reference/chat-vectors.json").read_bytes())
PRIVATE_KEY = ec.generate_private_key(ec.SECP256R1())
KEY = jwt.algorithms.ECAlgorithm.to_jwk(PRIVATE_KEY)


def each(cases):
    return pytest.mark.parametrize("case", cases, ids=lambda case: ascii(case["name"]))


def folded(records):
    state, pieces = State(), {}
    for record in records:
        if entry := join(pieces, record):
            state = state.after(entry)
    return state


def parts_of(token):
    signed = jwt.algorithms.ECAlgorithm(jwt.algorithms.ECAlgorithm.SHA256)
    header, claims, signature = (base64.urlsafe_b64decode(part, padded=False) for part in token.split("."))
    assert signed.verify(token.rpartition(".")[0].encode(), PRIVATE_KEY.public_key(), signature)
    return json.loads(header), json.loads(claims)


@each(TOKENS["names"])
def test_name(case):
    assert encode_name(case["name"]) == case["segment"]


@each(TOKENS["tokens"])
def test_token(case):
    options = dict(case["options"])
    if "lifetimeMs" in options:
        options["lifetime"] = options.pop("lifetimeMs") / 1000
    if "scope" in options:
        options["scope"] = [Scope(**entry) for entry in options["scope"]]
    if case.get("rejected"):
        with pytest.raises(ValueError, match="Cannot sign the token"):
            sign_token(KEY, **options)
        return
    header, claims = parts_of(sign_token(KEY, **options))
    assert claims.pop("exp") - claims.pop("iat") == case["lifetimeS"]
    assert (header, claims) == (case["header"], case["claims"])


def test_a_key_works_as_people_save_it():
    indented = json.dumps(json.loads(KEY), indent=2)
    encoded = [KEY.encode(encoding) for encoding in ("utf-8", "utf-8-sig", "utf-16")]
    quoted = [f"'{KEY}'\r\n", json.dumps(indented), indented.replace("\n", "\\n"), f"\ufeff{KEY}"]
    for key in [json.loads(KEY), base64.encodebytes(KEY.encode()).decode(), *encoded, *quoted]:
        assert parts_of(sign_token(key, "alice"))[1]["sub"] == "alice"


@pytest.mark.parametrize("line_break", ["\\n", "\\r\\n"])
def test_a_key_in_base64_may_have_an_escaped_line_break_after_its_padding(line_break):
    for length in (3 * len(KEY) + 1, 3 * len(KEY) + 2):
        key = base64.b64encode(KEY.ljust(length).encode()).decode() + line_break
        assert parts_of(sign_token(key, "alice"))[1]["sub"] == "alice"


def test_a_wrong_key_is_named_but_not_quoted():
    public = jwt.algorithms.ECAlgorithm.to_jwk(PRIVATE_KEY.public_key())
    for key, cause in [(public, "public"), ("keys/backend.key", "path"), ("", "empty"), (KEY[:-9], "JWK"), (None, "")]:
        with pytest.raises(ValueError, match=f"Cannot sign.*{cause}") as raised:
            sign_token(key, "alice")
        assert json.loads(KEY)["x"] not in str(raised.value)


@each(CHATS["compact"])
def test_compaction(case):
    compact = CompactChunks()
    for chunk in case["chunks"]:
        compact.add(chunk)
    assert compact.chunks == case["compact"]


@each(CHATS["fold"])
def test_fold(case):
    assert list(folded(CHATS["chats"][case["chat"]] + case["records"]).messages) == case["messages"]


@each(CHATS["requests"])
def test_request(case):
    try:
        result = {
            "turn": TurnRequest(case["body"], trusts_parts=case.get("trustParts", False)).change_of(
                folded(CHATS["chats"][case["chat"]])
            )
        }
    except ChatError as error:
        result = {"status": error.status}
    assert result == {name: case[name] for name in ("turn", "status") if name in case}


def test_the_limits_are_the_protocols():
    expected = {re.sub("(?=[A-Z])", "_", name).upper(): value for name, value in CHATS["limits"].items()}
    assert {name: value for name, value in vars(_limits).items() if name.isupper()} == expected


@each(CHATS["bodies"])
async def test_body(case):
    data = "".join(one if isinstance(one, str) else one[0] * one[1] for one in case["text"]).encode()

    async def ask(size):
        async def chunks():
            for at in range(0, len(data), size):
                yield data[at : at + size]

        with Admission(64 << 20).request("vectors") as holding:
            body, _ = await read_json(chunks(), holding, 64 << 20)
        assert body == json.loads(data)
        TurnRequest(body).change_of(State())

    for size in (len(data), 1 if len(data) < 10_000 else 9_973):
        if "status" not in case:
            await ask(size)
            continue
        with pytest.raises(
            ChatError, match=rf"\b{CHATS['limits'][case['limit']]}\b" if "limit" in case else "."
        ) as raised:
            await ask(size)
        assert raised.value.status == case["status"]


@pytest.mark.parametrize("character", ["😀", "語", '"', "\0", "\ud83d"], ids=ascii)
def test_pieces_fit_into_a_record(character):
    value, waiting = {"text": character * 300_000}, {}
    texts = [dumps(piece) for piece in split(value)]
    assert max(len(text.encode()) for text in texts) < 800_000
    assert [join(waiting, json.loads(text)) for text in texts][-1] == value
