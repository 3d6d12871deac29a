"""The backend of examples/ai-chat, in FastAPI. The defaults fit `tailrace dev --auth --data ./web-app`."""

import asyncio
import os
import re
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta
from pathlib import Path
from typing import Annotated

from assistant import answer, model
from fastapi import Cookie, Depends, FastAPI, HTTPException, Request
from fastapi.responses import PlainTextResponse
from fastapi.staticfiles import StaticFiles

from tailrace import Client, Scope, encode_name, sign_token
from tailrace.chat import ChatError, Chats, handle_chat

NODES = os.environ.get("NODES", "http://127.0.0.1:8400,http://127.0.0.1:8410,http://127.0.0.1:8420").split(",")
BACKEND_KEY = os.environ.get("BACKEND_KEY") or Path("web-app/keys/backend.key").read_bytes()
SERVICE_KEY = os.environ.get("SERVICE_KEY") or Path("web-app/keys/service.key").read_bytes()
DATABASE_URL = os.environ.get("DATABASE_URL")
MOVE_INTERVAL_S = 600


@asynccontextmanager
async def lifespan(app: FastAPI):
    async with AsyncExitStack() as stack:
        store = await open_store(stack) if DATABASE_URL else None
        client = await stack.enter_async_context(Client(NODES, token=lambda: sign_token(SERVICE_KEY, "app")))
        app.state.chats = Chats(client, store=store, idle_ttl=timedelta(days=365), writer_timeout=5)
        if store:
            stack.callback(asyncio.create_task(keep_moving(app.state.chats)).cancel)
        yield


async def open_store(stack: AsyncExitStack):
    from psycopg_pool import AsyncConnectionPool

    from tailrace.chat.postgres import PostgresStore

    pool = AsyncConnectionPool(DATABASE_URL, open=False, check=AsyncConnectionPool.check_connection)
    store = PostgresStore(await stack.enter_async_context(pool))
    await store.create_table()
    return store


async def keep_moving(chats: Chats):
    """Moves the answers of backends that died, and the chats from before the database."""
    while True:
        await chats.move_to_store("users/")
        await asyncio.sleep(MOVE_INTERVAL_S)


async def stub_user(name: Annotated[str, Cookie(alias="stub-user")] = "") -> str:
    """A stub: it believes any name in a cookie. Replace it with your application's sessions before you deploy."""
    if not re.fullmatch(r"[\w.@-]{1,32}", name):
        raise HTTPException(401, "Sign in first.")
    return name


def prefix_of(user: str) -> str:
    return f"users/{encode_name(user)}/"


User = Annotated[str, Depends(stub_user)]
app = FastAPI(lifespan=lifespan)


@app.post("/api/session")
async def session(user: User):
    token = sign_token(BACKEND_KEY, user, scope=[Scope(["view"], patterns=["users/{sub}/*"])])
    place = {"nodes": NODES, "prefix": prefix_of(user), "store": bool(DATABASE_URL)}
    return {"user": user, "token": token, "model": getattr(model, "model_name", model), **place}


@app.post("/api/chat")
async def chat(request: Request, user: User):
    return await handle_chat(request, app.state.chats, prefix=prefix_of(user), answer=answer)


# Another site's form can send the user's cookies, but not with these two methods.
@app.patch("/api/chat", status_code=204)
async def rename(request: Request, user: User, id: str):
    start = await anext(request.stream())
    await app.state.chats.rename(prefix_of(user), id, start.decode(errors="ignore"))


@app.delete("/api/chat", status_code=204)
async def delete(user: User, id: str):
    await app.state.chats.delete(prefix_of(user), id)


@app.exception_handler(ChatError)
async def show(_: Request, error: ChatError):
    return PlainTextResponse(str(error), error.status)


app.mount("/", StaticFiles(directory=os.environ.get("PAGE", "page"), html=True))
