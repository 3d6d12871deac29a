"""`pattern_worker.py URLS` works on `orders/*`, and prints each record. The value "poison" kills the process."""

import asyncio
import os
import signal
import sys

from tailrace import Client


async def handle(record):
    await asyncio.sleep(0.001)
    if record.text == "poison":
        os.kill(os.getpid(), signal.SIGKILL)
    os.write(1, f"{record.stream} {record.offset} {record.text} Python\n".encode())


asyncio.run(Client(sys.argv[1]).work("orders/*", "billing", handle, order="stream"))
