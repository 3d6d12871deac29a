"""Uses the protocol's Python client. Arguments: a scenario and a stream's URL. Prints its observations as JSON."""

import asyncio
import json
import os
import sys

from durable_streams import AsyncDurableStream, DurableStream, DurableStreamError, astream, stream

headers = {"Authorization": os.environ["AUTHORIZATION"]}


def lifecycle(url):
    handle = DurableStream.create(url, content_type="application/json", ttl_seconds=3600, headers=headers)
    handle.append({"message": "grüße"})
    offset = handle.append([1, 2], seq="002").next_offset
    head = DurableStream.connect(url, headers=headers).head()
    seen = {
        "head": [head.content_type, head.offset == offset],
        "earlier seq": error_of(lambda: handle.append("late", seq="001")),
        "no token": error_of(lambda: stream(url, live=False)),
    }
    handle.append("last")
    with handle.stream() as response:
        seen["all"] = response.read_json()
    with handle.stream(offset=offset, live=False) as response:
        seen["resumed"] = response.read_json()
    handle.delete()
    seen["deleted"] = error_of(handle.head)
    return seen


def binary(url):
    handle = DurableStream.create(url, content_type="application/octet-stream", headers=headers)
    handle.append(b"\x00\xff")
    handle.append(b"\r\n")
    with stream(url, live=False, headers=headers) as response:
        return response.read_bytes().hex()


def follow(url, live):
    """Appends each message after it has received the previous one."""
    handle = DurableStream.create(url, content_type="application/json", headers=headers)
    handle.append({"n": 0})
    received = []
    with stream(url, offset="-1", live=live, headers=headers) as response:
        for item in response.iter_json():
            received.append(item)
            if item["n"] == 3:
                return received
            handle.append({"n": item["n"] + 1})


async def batched(url):
    handle = await AsyncDurableStream.create(url, content_type="application/json", headers=headers)
    await asyncio.gather(*(handle.append(n) for n in range(50)))
    async with astream(url, live=False, headers=headers) as response:
        return await response.read_json()


def error_of(call):
    try:
        call()
    except DurableStreamError as error:
        return [type(error).__name__, error.status]


scenarios = {
    "lifecycle": lifecycle,
    "binary": binary,
    "auto": lambda url: follow(url, "auto"),
    "long-poll": lambda url: follow(url, "long-poll"),
    "sse": lambda url: follow(url, "sse"),
    "batched": lambda url: asyncio.run(batched(url)),
}
print(json.dumps(scenarios[sys.argv[1]](sys.argv[2])))
