"""A writer's stream has each record once, and always ends."""

import asyncio
import contextlib
import functools
import signal
import sys
import time

import pytest
from conftest import ROOT, contents, until

import tailrace
from tailrace import Client


async def test_records_are_batched_and_the_stream_ends_as_done(proxy, stream):
    values = [str(n) for n in range(20_000)]
    async with proxy.client.stream(stream.name).writer() as writer:
        for value in values:
            await writer.write(value)
            assert len(writer._buffer) <= 5_000
    assert (await contents(stream), writer.close_reason) == ((values, "done"), "done")
    assert proxy.methods.count("Append") <= 10
    with pytest.raises(RuntimeError, match="outside"):
        await writer.write("late")


async def test_writers_share_requests_and_store_once_although_responses_are_lost(proxy, client, stream):
    proxy.loses_every = 7
    values = [str(n) for n in range(40)]

    async def write(name):
        async with proxy.client.stream(name).writer() as writer:
            for value in values:
                await writer.write(value)
                await asyncio.sleep(0.03)
        return await contents(client.stream(name))

    assert await asyncio.gather(*(write(f"{stream.name}/{n}") for n in range(4))) == [(values, "done")] * 4
    assert proxy.losses > 0 and "AppendMany" in proxy.methods


def test_the_tick_grows_with_the_busy_writers_and_with_the_round_trip():
    ticks, writers, lengths = tailrace._ticks.Ticks(), [object() for _ in range(90)], []
    for window, count in enumerate([8, 20, 90, 1, 1]):
        for writer in writers[:count] * 2:
            ticks.note(writer, window * 0.25)
        lengths.append(round(ticks.length_s * 1000))
    for _ in range(20):
        ticks.note_round_trip(0.08)
    assert (lengths, ticks.length_s) == ([0, 24, 50, 50, 0], 0.05)


async def test_an_exception_keeps_the_records_and_ends_the_stream_as_failed(stream):
    with pytest.raises(ZeroDivisionError):
        async with stream.writer() as writer:
            await writer.write("a")
            raise ZeroDivisionError
    assert await contents(stream) == (["a"], "failed")


async def test_a_cancellation_ends_the_stream_as_failed_and_goes_on(stream):
    async def write():
        async with stream.writer() as writer:
            await writer.write("a")
            await asyncio.Event().wait()

    task = asyncio.create_task(write())
    await anext(stream.read(follow=True, wait_for_stream=60))
    task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), await contents(stream, follow=True)) == (True, (["a"], "failed"))


@pytest.mark.parametrize("pause_s", [0.01, 3600], ids=["busy", "silent"])
async def test_a_stop_cancels_the_block(stream, pause_s):
    async def stop():
        await anext(stream.read(follow=True))
        await stream.close("stopped")

    async with stream.writer() as writer:
        stopping = asyncio.create_task(stop())
        while True:
            await writer.write("a")
            await asyncio.sleep(pause_s)
    await stopping
    assert writer.close_reason == "stopped"
    assert asyncio.current_task().cancelling() == 0


async def test_400_quiet_writers_hold_few_calls_and_a_stop_does_not_wait_for_their_end(client, stream):
    writers, opening, done = [], asyncio.Semaphore(8), asyncio.Event()

    async def write(n):
        await opening.acquire()
        async with client.stream(f"{stream.name}/{n}").writer(timeout=60) as writer:
            opening.release()
            writers.append(writer)
            await done.wait()
        return writer.close_reason

    tasks = [asyncio.create_task(write(n)) for n in range(400)]
    keep_alives = client._appends.keep_alives
    await until(lambda: len(writers) == keep_alives._count == 400 and len(client._nodes._connections._exchanges) <= 9)

    def call_of(name):
        # A call that is still on its way would find the stream closed, and not wait at all.
        sent = (call for call in keep_alives._all if call.end and call.end - call.wait_s < time.monotonic() - 0.5)
        return next((call for call in sent if any(one.target["name"] == name for one in call.unanswered)), None)

    # A stop may happen to meet the end of its call's wait.
    for n in range(8):
        name = f"{stream.name}/{n}"
        await until(functools.partial(call_of, name))
        call = call_of(name)
        await client.stream(name).close("stopped")
        assert await tasks[n] == "stopped"
        if time.monotonic() < call.end:
            break
    else:
        pytest.fail("each stop has cancelled its writer only with the end of the shared call")
    done.set()
    assert (await asyncio.gather(*tasks)).count("done") == 399 - n


@pytest.mark.parametrize("is_missing", [False, True], ids=["joined", "older node"])
async def test_quiet_writers_outlast_their_timeout(proxy, stream, is_missing):
    proxy.renames = {b"/KeepAliveMany ": b"/KeepAliveNone "} if is_missing else {}

    async def write(n):
        async with proxy.client.stream(f"{stream.name}/{n}").writer(timeout=3) as writer:
            # Each wait takes a third of the timeout.
            await until(lambda: proxy.methods.count("KeepAlive" if is_missing else "KeepAliveMany") > rounds)
        return writer.close_reason

    rounds = 4 * (6 if is_missing else 1)
    assert await asyncio.gather(*map(write, range(6))) == ["done"] * 6
    assert ("KeepAliveNone" in proxy.methods) == is_missing


async def test_a_stop_before_the_start_cancels_the_block_and_another_close_raises(client, stream):
    await stream.create(writer_timeout=15)
    await stream.close("stopped")
    async with wrapped(stream.writer()) as writer:
        await asyncio.Event().wait()
    assert writer.close_reason == "stopped"
    async with (done := client.stream(f"{stream.name}/done")).writer():
        pass
    with pytest.raises(tailrace.StreamClosedError) as raised:
        async with done.writer():
            pytest.fail("the block runs")
    assert raised.value.close_reason == "done"


async def test_a_deletion_raises_and_the_stream_stays_deleted(stream):
    with pytest.raises(tailrace.StreamNotFoundError):
        async with stream.writer() as writer:
            await stream.delete()
            await writer.write("a")
            await asyncio.Event().wait()
    assert await stream.describe() is None


async def test_a_rejected_record_raises_and_leaves_no_hole(stream):
    with pytest.raises(tailrace.InvalidRequestError):
        async with stream.writer(content_type="application/json") as writer:
            for value in ["1", "2", "3", "not JSON"]:
                await writer.write(value)
            while True:
                await writer.write("4")
                await asyncio.sleep(0.01)
    assert await contents(stream) == (["1", "2", "3"], "failed")


@contextlib.asynccontextmanager
async def wrapped(writer):
    async with contextlib.AsyncExitStack() as stack:
        yield await stack.enter_async_context(writer)


@pytest.mark.parametrize("wrap", [lambda writer: writer, wrapped], ids=["direct", "wrapped"])
async def test_a_stop_ends_a_generator_and_spares_its_consumer(stream, wrap):
    async def tokens():
        async with wrap(stream.writer()) as writer:
            while True:
                await writer.write("a")
                yield writer

    async for writer in tokens():
        await stream.close("stopped")
        await until(lambda: writer.close_reason)  # noqa: B023
    assert writer.close_reason == "stopped"


async def test_closing_the_client_ends_an_open_writer_as_failed(cluster, stream, monkeypatch):
    monkeypatch.setattr(tailrace._nodes, "_CLOSE_MAX_S", 2)
    client = Client(cluster.urls, token=cluster.token)
    with pytest.raises(tailrace.TailraceError, match="client is closing"):
        async with client.stream(stream.name).writer():
            closing = asyncio.create_task(client.aclose())
            await asyncio.Event().wait()
    await closing
    assert await contents(stream) == ([], "failed")


async def test_a_stream_without_a_timeout_is_written_only_on_request(stream):
    await stream.append("a")
    with pytest.raises(tailrace.StreamExistsError, match="timeout=None"):
        async with stream.writer():
            pass
    async with stream.writer(timeout=None) as writer:
        await writer.write("b")
    assert await contents(stream) == (["a", "b"], "done")


async def test_a_silent_writer_stays_alive_and_a_killed_one_is_abandoned(cluster, client, stream):
    program = f"""
import asyncio, os, tailrace
async def main():
    client = tailrace.Client({cluster.urls}, token=os.environ["TOKEN"])
    async with client.stream("{stream.name}/dead").writer(timeout=6):
        os._exit(0)
asyncio.run(main())"""
    env = {"TOKEN": cluster.token, "PYTHONPATH": str(ROOT / "clients/python/src")}
    async with stream.writer(timeout=3) as writer:
        assert await (await asyncio.create_subprocess_exec(sys.executable, "-c", program, env=env)).wait() == 0
        # That takes longer than the timeout of this writer.
        assert await contents(client.stream(f"{stream.name}/dead"), follow=True) == ([], "abandoned")
        await writer.write("a")
    assert await contents(stream) == (["a"], "done")


@pytest.mark.parametrize("fault", ["killed", "frozen"])
@pytest.mark.parametrize("is_silent", [False, True], ids=["busy", "silent"])
async def test_a_writer_and_its_reader_outlast_their_node(cluster, client, stream, fault, is_silent):
    written, read = [], []
    reader = stream.read(follow=True)

    async def follow():
        async for record in reader:
            read.append(record.text)

    async def write_until(holds):
        async def step():
            written.append(str(len(written)))
            await writer.write(written[-1])
            return holds()

        await until(step)

    async with stream.writer(timeout=6) as writer:
        following = asyncio.create_task(follow())
        await write_until(lambda: read)
        url = client._nodes.routes.all[0].url
        with cluster.frozen(*[url] * (fault == "frozen")):
            if fault == "killed":
                cluster.signal(url, signal.SIGKILL)
            if is_silent:
                await until(lambda: client._nodes.routes.all[0].url != url)
            count = len(written)
            await write_until(lambda: len(read) > count + 5)
    await following
    assert (read, reader.close_reason) == (written, "done")


async def test_retries_end_without_a_majority(cluster, client, stream):
    await stream.append("a")
    async with Client(cluster.urls[0], token=cluster.token, retry_for=1) as impatient:
        with cluster.frozen(*cluster.urls[1:]), pytest.raises(tailrace.UnavailableError) as raised:
            await impatient.stream(stream.name).append("b")
    assert raised.value.may_be_stored


async def test_a_quiet_writer_outlasts_a_proxy_that_keeps_choosing_a_frozen_node(proxy, stream, monkeypatch):
    client = proxy.client
    post, tries = client._nodes._post, []

    async def frozen(route, method, request, headers, patience_s):
        if method.endswith("KeepAlive"):
            tries.append(method)
            # One after the other, these would outlast the timeout.
            if len(tries) <= 4:
                await asyncio.sleep(patience_s + request.get("waitMs", 0) / 1000)
                raise tailrace.UnavailableError("no response")
        return await post(route, method, request, headers, patience_s)

    monkeypatch.setattr(client._nodes, "_post", frozen)
    async with client.stream(stream.name).writer(timeout=3) as writer:
        await until(lambda: len(tries) > 7)
    assert writer.close_reason == "done"
