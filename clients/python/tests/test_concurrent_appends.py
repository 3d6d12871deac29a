"""Concurrent appends to a stream share batches, keep their order, and each has its own outcome."""

import asyncio

import pytest
from conftest import contents, until

import tailrace
from tailrace import Client


async def outcomes(*appends):
    results = await asyncio.gather(*appends, return_exceptions=True)
    return [result if isinstance(result, int) else type(result) for result in results]


@pytest.mark.parametrize("has_conditions", [False, True])
async def test_a_thousand_appends_share_a_request_and_keep_their_order(proxy, stream, has_conditions):
    own = proxy.client.stream(stream.name)
    appends = (own.append(f"{n}a", f"{n}b", expected_offset=2 * n if has_conditions else None) for n in range(1000))
    assert await asyncio.gather(*appends) == list(range(0, 2000, 2))
    assert (await contents(stream))[0] == [f"{n}{part}" for n in range(1000) for part in "ab"]
    assert len(proxy.methods) <= 5


async def test_appends_are_stored_once_and_in_order_although_responses_are_lost(proxy, stream):
    await stream.create(content_type="application/json")
    proxy.loses_every = 2
    appends = []
    for n in range(100):
        appends.append(asyncio.ensure_future(proxy.client.stream(stream.name).append("{" if n == 50 else str(n))))
        await asyncio.sleep(0.001)
    assert await outcomes(*appends) == [*range(50), tailrace.InvalidRequestError, *range(50, 99)]
    assert (await contents(stream))[0] == [str(n) for n in range(100) if n != 50] and proxy.losses > 0


async def test_a_rejected_append_fails_alone_and_as_a_whole(stream):
    await stream.create(content_type="application/json")
    calls = [["0"], ["1", "2" * 2_000_000], ["3"], ["4", "not JSON"], [], ["5", "6"], ["7"]]
    invalid = tailrace.InvalidRequestError
    expected = [0, tailrace.LimitError, 1, invalid, invalid, 2, 4]
    assert await outcomes(*(stream.append(*values) for values in calls)) == expected
    assert (await contents(stream))[0] == list("03567")


async def test_appends_that_exceed_a_limit_only_together_succeed(client, stream):
    settings = {"batchMaxBytes": 1000, "recordMaxBytes": 500}
    await client._nodes.call("StreamService/CreateStream", {"name": stream.name, "settings": settings})
    appends = (stream.append("a" * (600 if n == 20 else 100)) for n in range(40))
    assert await outcomes(*appends) == [*range(20), tailrace.LimitError, *range(20, 39)]


async def test_each_condition_is_checked_at_its_place_in_the_order(stream):
    info = await stream.create()
    assert await outcomes(
        stream.append("a"),
        stream.append("taken", expected_offset=0),
        stream.append("b", expected_offset=1),
        stream.append("taken", expected_offset=1),
        stream.append("c", stream_id=info.id),
        stream.append("replaced", stream_id=info.id + 1),
        stream.append("d"),
    ) == [0, tailrace.ConflictError, 1, tailrace.ConflictError, 2, tailrace.StreamNotFoundError, 3]
    assert (await contents(stream))[0] == list("abcd")


async def test_each_caller_gets_an_error_of_its_own(stream):
    await stream.create()
    await stream.close("stopped")
    first, second = await asyncio.gather(stream.append("a"), stream.append("b"), return_exceptions=True)
    assert first is not second
    assert [(error.close_reason, error.may_be_stored) for error in (first, second)] == [("stopped", False)] * 2


async def test_a_cancelled_append_spares_the_others_and_is_dropped_unless_it_was_sent(cluster, proxy, stream):
    own = proxy.client.stream(stream.name)
    with cluster.frozen(cluster.urls[0]):
        sent = [asyncio.ensure_future(own.append(value)) for value in "ab"]
        await until(lambda: proxy.methods)
        queued = [asyncio.ensure_future(own.append(value)) for value in "cd"]
        await asyncio.sleep(0)
        sent[0].cancel()
        queued[0].cancel()
    assert await outcomes(*sent, *queued) == [asyncio.CancelledError, 1, asyncio.CancelledError, 2]
    assert (await contents(stream))[0] == list("abd")


async def test_a_batch_whose_callers_are_cancelled_is_not_retried(cluster, stream):
    asked = asyncio.Event()

    async def token():
        if not asked.is_set():
            asked.set()
            await asyncio.Event().wait()
        return cluster.token

    async with Client(cluster.urls, token=token) as client:
        stuck = asyncio.gather(*(client.stream(stream.name).append("a") for _ in range(3)), return_exceptions=True)
        await asked.wait()
        stuck.cancel()
        assert await client.stream(stream.name).append("b") == 0


async def test_an_outage_fails_the_queued_appends_with_the_batch_before_them(cluster, stream):
    await stream.append("a")
    async with Client(cluster.urls[0], token=cluster.token, retry_for=0) as impatient:
        with cluster.frozen(cluster.urls[0]):
            appends = (impatient.stream(stream.name).append("b", expected_offset=1) for _ in range(3))
            errors = await asyncio.gather(*appends, return_exceptions=True)
    assert all(isinstance(error, tailrace.UnavailableError) for error in errors)
    assert [error.may_be_stored for error in errors] == [True, False, False]


async def test_closing_the_client_fails_the_appends_that_it_cannot_finish(cluster, stream, monkeypatch):
    monkeypatch.setattr(tailrace._nodes, "_CLOSE_MAX_S", 0.2)
    with cluster.frozen(cluster.urls[0]):
        async with Client(cluster.urls[0], token=cluster.token) as client:
            appends = [client.stream(stream.name).append("a", expected_offset=0) for _ in range(2)]
            errors = asyncio.gather(*appends, return_exceptions=True)
            await asyncio.sleep(0)
    assert [("is closed" in str(error), error.may_be_stored) for error in await errors] == [(True, True), (True, False)]
