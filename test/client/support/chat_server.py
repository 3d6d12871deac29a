"""`handle_chat` behind uvicorn, like chat-server.ts. Its arguments are a node's URL and the size of a chat."""

import asyncio
import socket
import sys
import time

import uvicorn
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from tailrace import Client
from tailrace.chat import Chats, handle_chat

stalls_ms = [0.0]


async def answer(_):
    yield {"type": "text-start", "id": "t"}
    yield {"type": "text-delta", "id": "t", "delta": "ok"}


async def watch():
    while True:
        start_s = time.thread_time()
        await asyncio.sleep(0.005)
        stalls_ms[0] = max(stalls_ms[0], (time.thread_time() - start_s) * 1000)


async def main():
    async with Client(sys.argv[1]) as client:
        chats = Chats(client, chat_max_bytes=int(sys.argv[2]))

        async def route(request):
            if request.method == "GET":
                return JSONResponse(stalls_ms[0])
            return await handle_chat(request, chats, prefix=f"{request.path_params['user']}/", answer=answer)

        watching = asyncio.create_task(watch())
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        app = Starlette(routes=[Route("/{user:path}", route, methods=["GET", "POST"])])
        print(f"Listening at http://127.0.0.1:{listener.getsockname()[1]}", flush=True)
        await uvicorn.Server(uvicorn.Config(app, log_level="warning")).serve([listener])
        watching.cancel()


asyncio.run(main())
