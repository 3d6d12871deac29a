"""`Client.work`."""

import asyncio
import contextlib
import os

import pytest
from conftest import contents, until

from tailrace import Client, InvalidRequestError, PermanentError, PermissionDeniedError, Scope, WorkError, sign_token


@pytest.fixture
def name():
    return f"work-{os.urandom(4).hex()}"


@contextlib.asynccontextmanager
async def working(client, name, handler, **options):
    task = asyncio.create_task(client.work(f"{name}/*", name, handler, **{"order": "stream", **options}))
    try:
        yield task
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def subscription(client, name):
    return (await client._nodes.call("PushService/GetSubscription", {"name": name}))["subscription"]


async def receive(client, name, **fields):
    request = {"stream": f"{name}/*", "group": name, "waitMs": 5000, **fields}
    return await client._nodes.call("ConsumerService/ReceiveRecords", request, patience_s=15)


async def test_workers_share_streams_whose_handlers_do_not_overlap(client, name):
    events, closes = {}, []

    async def handle(record):
        events.setdefault(record.stream, []).append(f"begin {record.text}")
        await until(lambda: len(events) == 4)
        await asyncio.sleep(0)
        events[record.stream].append(f"end {record.text}")

    values = [str(number) for number in range(40)]
    for stream in "abcd":
        await client.stream(f"{name}/{stream}").append(*values)
    await client.stream(f"{name}/a").close("stopped")
    options = {"concurrency": 2, "on_close": lambda stream, reason: closes.append((reason, len(events[stream])))}
    async with working(client, name, handle, **options), working(client, name, handle, **options):
        await until(lambda: closes and sum(map(len, events.values())) == 320)
    each = [f"{event} {value}" for value in values for event in ("begin", "end")]
    assert (list(events.values()), closes) == ([each] * 4, [("stopped", 80)])
    assert "lag" not in await subscription(client, name)


async def test_a_failed_record_holds_up_its_stream_until_it_is_dead(client, name):
    seen = []

    def handle(record):
        seen.append(f"{record.text} {record.deliveries}")
        if record.text in ("bad", "hopeless"):
            raise ValueError if record.text == "bad" else PermanentError

    await client.stream(f"{name}/a").append("ok", "bad", "hopeless", "last")
    options = {"dead_letters": f"dead-{name}", "deliveries_max": 2, "retry_delay": 0}
    async with working(client, name, handle, on_error=lambda _, record: seen.append(record.offset), **options):
        await until(lambda: "last 1" in seen)
    assert seen == ["ok 1", "bad 1", 1, "bad 2", 1, "hopeless 1", 2, "last 1"]
    assert (await contents(client.stream(f"dead-{name}")))[0] == ["bad", "hopeless"]


async def test_without_dead_letters_a_permanent_error_is_acknowledged_only_once_on_error_has_taken_it(client, name):
    seen = []

    def handle(record):
        if record.text == "hopeless":
            raise PermanentError
        seen.append(record.text)

    def fail(error, record):
        raise OSError("the database is down")

    await client.stream(f"{name}/a").append("hopeless", "last")
    with pytest.raises(OSError, match="the database is down"):
        await client.work(f"{name}/*", name, handle, order="stream", retry_delay=0, on_error=fail)
    async with working(client, name, handle, on_error=lambda _, record: seen.append(record.text)):
        await until(lambda: "last" in seen)
    assert seen == ["hopeless", "last"]


async def test_a_lease_is_extended_and_a_stop_gives_its_rest_back(client, name):
    seen, finish = [], asyncio.Event()

    async def handle(record):
        seen.append(record.text)
        await finish.wait()

    await client.stream(f"{name}/a").append("1", "2", "3")
    async with working(client, name, handle, lease=4, concurrency=1) as task:
        await until(lambda: seen)
        assert "records" not in await receive(client, name)
        task.cancel()
        await asyncio.sleep(0)
        finish.set()
        await asyncio.wait([task])
    records = (await receive(client, name))["records"]
    assert (seen, [(one["offset"], one["deliveries"]) for one in records]) == (["1"], [("1", 1), ("2", 1)])


async def test_closing_the_client_cancels_a_handler_at_the_deadline(cluster, client, name):
    seen = []

    async def hang(record):
        seen.append(record.text)
        await asyncio.Event().wait()

    await client.stream(f"{name}/a").append("1")
    own = Client(cluster.urls, token=cluster.token)
    async with working(own, name, hang, stop_timeout=0, on_error=lambda error, _: seen.append(type(error))) as task:
        await until(lambda: seen)
        await own.aclose()
        await task
    assert seen == ["1", WorkError]


async def test_a_record_that_may_have_crashed_a_worker_runs_alone(client, name):
    seen = []

    async def handle(record):
        seen.append(f"begin {record.text}")
        if record.text == "suspect":
            await client.stream(f"{name}/new").append("new")
            seen.append((await subscription(client, name)).get("waitingCalls", 0))
        seen.append(f"end {record.text}")

    await client.stream(f"{name}/a").append("suspect")
    settings = {"name": name, "streams": f"{name}/*", "pull": True, "order": "PUSH_ORDER_STREAM"}
    await client._nodes.call("PushService/SetSubscription", settings | {"from": "1970-01-01T00:00:00Z"})
    for _ in range(2):
        while "records" not in await receive(client, name, leaseMs=1000):
            pass
    async with working(client, name, handle):
        await until(lambda: "end new" in seen)
    assert seen == ["begin suspect", 0, "end suspect", "begin new", "end new"]


async def test_a_worker_needs_the_same_order_and_read_on_the_whole_pattern(cluster, client, name):
    seen = []
    await client.stream(f"{name}/eu/1").append("1")
    async with working(client, name, seen.append, order="key"):
        await until(lambda: seen)
    with pytest.raises(InvalidRequestError, match='differs in "order"'):
        await client.work(f"{name}/*", name, seen.append, order="stream")
    await client.stream(f"{name}/eu/1").append("2")
    key = (cluster.folder / "keys/service.key").read_text()
    token = sign_token(key, "app", scope=[Scope(["read"], patterns=[f"{name}/eu/*"])])
    async with Client(cluster.urls, token=token) as narrow:
        with pytest.raises(PermissionDeniedError, match="read"):
            await narrow.work(f"{name}/*", name, seen.append, order="key")
    assert len(seen) == 1


async def test_dead_letters_inside_the_pattern_are_rejected_before_their_stream_is_created(client, name):
    with pytest.raises(InvalidRequestError, match="dead"):
        await client.work(f"{name}/*", name, print, order="stream", dead_letters=f"{name}/dead")
    assert [info.name async for info in client.list(f"{name}/")] == []
