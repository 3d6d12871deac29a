"""The process of the chats' backend and its model, like backend.ts."""

import asyncio
import json
import os
import socket
import string
import time

import uvicorn
from starlette.applications import Starlette
from starlette.routing import Route

from tailrace import Client
from tailrace.chat import Chats, handle_chat

TOKENS_PER_S = 60
DIGITS = string.digits + string.ascii_lowercase

target = json.loads(os.environ["CHATS_TARGET"])
chats = Chats(Client(target["urls"], token=target["token"]))


async def route(request):
    return await handle_chat(request, chats, prefix=f"users/{request.headers['user']}/", answer=model)


async def model(turn):
    """Each token spells the time at which it was due, as in tokens.ts."""
    yield {"type": "start"}
    yield {"type": "text-start", "id": "text"}
    written, due_ms = 0, time.time() * 1000
    while written == 0 or (written < turn.body["tokens"] and due_ms < turn.body["endMs"]):
        while (wait_s := due_ms / 1000 - time.time()) > 0:  # noqa: ASYNC110
            await asyncio.sleep(wait_s)
        token = "".join(DIGITS[int(due_ms) // 36**place % 36] for place in (3, 2, 1, 0))
        yield {"type": "text-delta", "id": "text", "delta": token}
        written, due_ms = written + 1, due_ms + 1000 / TOKENS_PER_S
    yield {"type": "text-end", "id": "text"}
    yield {"type": "finish", "messageMetadata": {"written": written}}


listener = socket.create_server(("127.0.0.1", 0))
print(f"http://127.0.0.1:{listener.getsockname()[1]}/", flush=True)
app = Starlette(routes=[Route("/", route, methods=["POST"])])
uvicorn.Server(uvicorn.Config(app, log_level="warning", timeout_keep_alive=120)).run([listener])
