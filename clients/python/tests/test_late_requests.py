"""A try that the network holds back changes nothing when it arrives after its call has ended."""

import pytest
from conftest import contents

TEN = [str(number) for number in range(10)]


@pytest.mark.parametrize(("method", "call"), [("DeleteStream", "delete"), ("CloseStream", "close")])
async def test_a_late_try_spares_the_next_stream_of_the_name(proxy, stream, method, call):
    await stream.append("old")
    with proxy.holding(method):
        await getattr(proxy.client.stream(stream.name), call)()
    await stream.delete()
    await stream.append(*TEN)
    await proxy.release()
    assert await contents(stream) == (TEN, None)


async def test_a_late_creation_does_not_bring_a_stream_back(proxy, stream):
    with proxy.holding("CreateStream"):
        await proxy.client.stream(stream.name).create()
    await stream.delete()
    await proxy.release()
    assert await stream.describe() is None


async def test_a_late_creation_by_a_writer_does_not_bring_a_stream_back(proxy, stream):
    with proxy.holding("CreateStream"):
        async with proxy.client.stream(stream.name).writer() as writer:
            await writer.write("a")
    await stream.delete()
    await proxy.release()
    assert await stream.describe() is None


async def test_a_late_second_append_does_not_bring_a_stream_back(proxy, stream):
    await proxy.client.stream(stream.name).append("first")
    with proxy.holding("Append"):
        await proxy.client.stream(stream.name).append("second")
    await stream.delete()
    await proxy.release()
    assert await stream.describe() is None


async def test_an_append_follows_the_name_to_a_new_stream(proxy, stream):
    await proxy.client.stream(stream.name).append("old")
    await stream.delete()
    await stream.append("new")
    assert await proxy.client.stream(stream.name).append("next") == 1
