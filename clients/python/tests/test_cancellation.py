"""No cancellation leaks a socket, and no task factory changes what the client does."""

import asyncio
import contextlib
import gc
import os
import stat

import anyio
import pytest
from conftest import contents, until

import tailrace
from tailrace import Client


def open_sockets():
    count = 0
    for descriptor in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):
            count += stat.S_ISSOCK(os.fstat(int(descriptor)).st_mode)
    return count


@pytest.fixture
def sockets():
    """Counts the sockets that the test has left open. The garbage collector would hide some leaks."""
    gc.collect()
    gc.disable()
    before = open_sockets()
    yield lambda: open_sockets() - before
    gc.enable()


async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def cancel_twice(work, after):
    task = asyncio.ensure_future(work())
    await turns(after)
    task.cancel()
    await turns(1 + after % 3)
    task.cancel()
    await asyncio.wait([task])


async def cancel_in_each_turn(work, after):
    task = asyncio.ensure_future(work())
    await turns(after)
    while task.cancel():
        await turns(1)


async def cancel_scope(work, after):
    async with anyio.create_task_group() as group:
        group.start_soon(work)
        await turns(after)
        group.cancel_scope.cancel()


CANCELS = [cancel_twice, cancel_in_each_turn, cancel_scope]


@pytest.mark.parametrize("cancel", CANCELS)
async def test_calls_that_are_cancelled_at_any_point_leak_no_socket(cluster, stream, sockets, cancel, monkeypatch):
    monkeypatch.setattr("tailrace._connections._IDLE_MAX_S", 0.1)
    async with Client(cluster.urls, token=cluster.token) as client:
        own = client.stream(stream.name)
        await own.append("a")
        reader = own.read(follow=True)
        await anext(reader)
        for after in range(50):
            for work in (lambda: anext(reader), client.stream(f"{own.name}/other").describe):
                await cancel(work, after)
            await cancel(lambda: client.stream(f"{own.name}/other").append("b"), after)
        await until(lambda: sockets() <= 0)
        await own.append("c")
        assert (await anext(reader)).text == "c"


@pytest.mark.parametrize("cancel", CANCELS)
async def test_a_cancelled_tls_handshake_closes_its_socket(cluster, client, sockets, cancel):
    async with Client(cluster.urls[0].replace("http:", "https:")) as secure:
        with cluster.frozen(cluster.urls[0]):
            for after in range(30):
                await cancel(secure.stream("a").describe, after)
            await until(lambda: sockets() <= 0)


@pytest.mark.parametrize("cancel", CANCELS)
async def test_a_cancelled_close_of_the_client_closes_its_sockets(cluster, stream, sockets, cancel):
    clients = [Client(cluster.urls, token=cluster.token) for _ in range(5)]
    for after, client in enumerate(clients, 1):
        await asyncio.gather(*(client.stream(stream.name).describe() for _ in range(5)))
        await cancel(client.aclose, after)
    await until(lambda: sockets() <= 0)


async def test_cancelled_readers_free_their_places_for_others(cluster, stream, monkeypatch):
    monkeypatch.setattr("tailrace._connections._REQUESTS_MAX", 2)
    await stream.append("a")
    async with Client(cluster.urls, token=cluster.token) as client:
        readers = [client.stream(stream.name).read(follow=True) for _ in range(5)]
        await asyncio.gather(*map(anext, readers))
        for after in range(30):
            await asyncio.gather(*(cancel_twice(reader.__anext__, after) for reader in readers))
        await stream.append("b")
        assert [record.text for record in await asyncio.gather(*map(anext, readers))] == ["b"] * 5


async def test_closing_the_client_ends_a_waiting_reader_with_an_error_and_no_cancellation(client, stream):
    await stream.append("a")
    reader = stream.read(follow=True)
    await anext(reader)
    waiting = asyncio.ensure_future(anext(reader))
    await turns(50)
    await client.aclose()
    with pytest.raises(tailrace.TailraceError, match="client is closed"):
        await waiting


async def test_writers_and_appends_work_with_eager_tasks(client, stream):
    async def write(name):
        async with client.stream(name).writer() as writer:
            await writer.write("a")
        return await contents(client.stream(name))

    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    try:
        assert await asyncio.gather(*(write(f"{stream.name}/{n}") for n in range(3))) == [(["a"], "done")] * 3
        assert await asyncio.gather(*(stream.append("a") for _ in range(3))) == [0, 1, 2]
    finally:
        asyncio.get_running_loop().set_task_factory(None)
