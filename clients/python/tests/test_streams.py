"""Appends, reads and the errors of a client."""

import asyncio
import socket
import time
from datetime import UTC, datetime, timedelta, timezone

import pytest
from conftest import contents

import tailrace
from tailrace import Client, NewRecord, Position, Scope, sign_token


async def test_a_stream_is_created_described_listed_and_deleted(client, stream):
    assert await stream.describe() is None
    created = await stream.create(idle_ttl=timedelta(hours=1), content_type="application/json")
    assert await stream.create(idle_ttl=3600, content_type="application/json") == created
    assert abs(datetime.now(UTC) - created.created) < timedelta(minutes=1)
    with pytest.raises(tailrace.StreamExistsError):
        await stream.create(idle_ttl=5)
    assert [await stream.append("1", "2"), await stream.append(b"3")] == [0, 2]
    await stream.close("stopped")
    [info] = [one async for one in client.list(stream.name)]
    assert (info, info.next_offset, info.close_reason) == (await stream.describe(), 3, "stopped")
    await stream.delete()
    await stream.delete()
    assert await stream.describe() is None


async def test_a_list_has_all_pages(client, stream, monkeypatch):
    monkeypatch.setattr(tailrace._client, "_LIST_PAGE_STREAMS", 2)
    names = [f"{stream.name}/{letter}" for letter in "bcade"]
    for name in names:
        await client.stream(name).create()
    assert [one.name async for one in client.list(stream.name)] == sorted(names)
    assert [one.name async for one in client.list(stream.name, newest_first=True)] == names[::-1]


async def test_a_read_starts_anywhere_and_spans_responses(stream):
    values = ["", "Grüße", *(letter * 600_000 for letter in "abc")]
    for value in values:
        await stream.append(value)
    assert await contents(stream) == (values, None)
    first = await anext(stream.read())
    for start, skipped in [(first.position, 1), (2, 2), (-1, 4), ("latest", 5)]:
        assert (await contents(stream, start=start))[0] == values[skipped:]


async def test_append_accepts_the_records_of_a_read(client, stream):
    headers = (("trace", b"\xff\x00"), ("trace", b""), ("tailrace-due", b"2020-01-01T00:00:00Z"))
    times = [datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)]
    eastern = datetime(2020, 1, 1, 2, 0, 0, 1, timezone(timedelta(hours=2)))
    await stream.append(NewRecord(b"\xfe", b"\x80", headers, times[0]), NewRecord("", "", {"a": "ü"}, times[1]))
    await stream.append(NewRecord("c", time=eastern), "plain")
    records = [record async for record in stream.read()]
    assert abs(datetime.now(UTC) - records[3].time) < timedelta(minutes=5)

    copy = client.stream(f"{stream.name}/copy")
    await copy.append(*records)
    assert [(one.value, one.key, one.headers, one.time) async for one in copy.read()] == [
        (b"\xfe", b"\x80", headers, times[0]),
        (b"", b"", (("a", "ü".encode()),), times[1]),
        (b"c", None, (), eastern),
        (b"plain", None, (), records[3].time),
    ]
    with pytest.raises(ValueError, match="no time zone"):
        await copy.append(NewRecord("a", time=eastern.replace(tzinfo=None)))


async def test_a_position_of_another_history_is_rejected(stream):
    await stream.append("a")
    position = (await anext(stream.read())).position
    with pytest.raises(tailrace.PositionError):
        await contents(stream, start=Position(1, position.stream_id, "A" * 12))
    await stream.delete()
    await stream.append("b", "c")
    with pytest.raises(tailrace.StreamNotFoundError):
        await contents(stream, start=position)


async def test_a_follower_waits_for_the_stream_and_tells_its_close(stream):
    with pytest.raises(tailrace.StreamNotFoundError):
        await contents(stream, follow=True)
    reader = stream.read(follow=True, wait_for_stream=60)
    first = asyncio.ensure_future(anext(reader))
    await stream.append("a")
    assert (await first).text == "a"
    rest = asyncio.ensure_future(anext(reader, None))
    await stream.close("failed")
    assert (await rest, reader.close_reason) == (None, "failed")


async def test_an_append_is_stored_once_although_responses_are_lost(proxy, stream):
    proxy.loses_every = 2
    lossy = proxy.client.stream(stream.name)
    assert [await lossy.append(str(n), expected_offset=n) for n in range(5)] == [0, 1, 2, 3, 4]
    assert await contents(stream) == (list("01234"), None) and proxy.losses >= 5


async def test_errors_have_the_reason_and_hint_of_the_node(client, stream):
    await stream.append("a")
    for call, kind, reason in [
        (stream.append("b", expected_offset=0), tailrace.ConflictError, "OFFSET_TAKEN"),
        (stream.append("b" * 2_000_000), tailrace.LimitError, "LIMIT"),
        (contents(stream, start=7), tailrace.PositionError, "PAST_END"),
        (client.stream("a b").append("c"), tailrace.InvalidRequestError, "INVALID_FIELD"),
    ]:
        with pytest.raises(kind) as raised:
            await call
        error = raised.value
        assert (error.reason, error.may_be_stored) == (reason, False)
        assert error.hint and str(error).count(error.hint) == 1
    with pytest.raises(TypeError, match=r"json\.dumps"):
        await stream.append({"a": 1})


async def test_a_wrong_token_fails_at_once(cluster, stream):
    for token in [None, "wrong"]:
        async with Client(cluster.urls, token=token) as client:
            with pytest.raises(tailrace.AuthenticationError):
                await asyncio.wait_for(client.stream(stream.name).append("a"), 20)
    with pytest.raises(ValueError, match="token") as raised:
        Client(token="top secret")
    assert "secret" not in str(raised.value)


async def test_a_signed_token_allows_only_its_scope(cluster, client):
    await client.stream("users/auth0_7C1/a").append("mine")
    key = (cluster.folder / "keys/backend.key").read_bytes()
    token = sign_token(key, "auth0|1", scope=[Scope(["view"], patterns=["users/{sub}/*"])])
    async with Client(cluster.urls, token=token) as user:
        assert await contents(user.stream("users/auth0_7C1/a")) == (["mine"], None)
        with pytest.raises(tailrace.PermissionDeniedError):
            await user.stream("users/auth0_7C1/a").append("more")


async def test_a_rejected_token_is_renewed_once_for_all_calls(cluster, stream):
    tokens = ["expired", cluster.token]

    async def token():
        return tokens.pop(0)

    async with Client(cluster.urls, token=token) as client:
        offsets = await asyncio.gather(*(client.stream(stream.name).append("a") for _ in range(5)))
    assert sorted(offsets) == [0, 1, 2, 3, 4]


async def test_a_wrong_address_fails_quickly_and_is_named(cluster, stream):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        closed = f"http://127.0.0.1:{unused.getsockname()[1]}"
        for url in [closed, cluster.urls[0].replace("http:", "https:"), f"{cluster.urls[0]}/wrong"]:
            begin = time.monotonic()
            async with Client(url, token=cluster.token) as client:
                with pytest.raises(tailrace.TailraceError, match=url):
                    await client.stream(stream.name).append("a")
            assert time.monotonic() - begin < 30, "it would be retried for a minute"
        async with Client(f"{closed}, {cluster.urls[0]}/", token=cluster.token) as client:
            assert await client.stream(stream.name).append("a") == 0
    with pytest.raises(ValueError, match="like http://"):
        Client("localhost:8400")


async def test_a_client_serves_one_event_loop_after_another(cluster, client, stream):
    other = Client(cluster.urls, token=cluster.token).stream(stream.name)
    assert [await asyncio.to_thread(asyncio.run, other.append("a")) for _ in range(3)] == [0, 1, 2]
    await stream.describe()
    with pytest.raises(RuntimeError, match="two event loops"):
        await asyncio.to_thread(asyncio.run, stream.append("b"))
    assert await contents(stream) == (["a"] * 3, None)
    with pytest.raises(ValueError, match="seconds"):
        stream.read(wait_for_stream=True)
