"""The code of docs/reference/python.md."""

import asyncio
import functools
import os
import re
import socket
import sys
from types import SimpleNamespace

import httpx
import uvicorn
from conftest import ROOT, contents, until
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response

import tailrace

BLOCKS = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/python.md").read_text(), re.DOTALL)


def run(word, **names):
    """Runs the block that has the word. Returns its names, and an application with its routes."""
    [block] = [block for block in BLOCKS if word in block]
    app = Starlette()
    post = lambda path: lambda route: app.add_route(path, route, ["POST"])  # noqa: E731
    names |= {"app": SimpleNamespace(post=post), "Request": Request, "Response": Response}
    exec(block, names)
    return names, app


async def test_the_first_program(cluster, client, monkeypatch, capsys):
    connect = functools.partial(tailrace.Client, cluster.urls, token=cluster.token)
    monkeypatch.setattr(tailrace, "Client", lambda _: connect())
    await asyncio.to_thread(run, "asyncio.run(")
    assert capsys.readouterr().out == "['Hello', 'world'] done\n"


async def test_the_synchronous_append_serves_threads_and_forked_workers(cluster, client):
    [block] = [block for block in BLOCKS if "threading" in block]
    program = block.replace('"http://127.0.0.1:8400"', f'{cluster.urls}, token=os.environ["TOKEN"]')
    program += """
import concurrent.futures, multiprocessing, tailrace
with concurrent.futures.ThreadPoolExecutor(20) as threads:
    print(sorted(threads.map(append, ["orders"] * 100, "a" * 100)) == list(range(1, 101)))
with multiprocessing.get_context("fork").Pool(2) as workers:
    print(sorted(workers.starmap(append, [("orders", "b")] * 2)))
try:
    append("a b", "c")
except tailrace.InvalidRequestError as error:
    print(error.reason)
"""
    env = {**os.environ, "TOKEN": cluster.token, "PYTHONPATH": str(ROOT / "clients/python/src")}
    script = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, env=env, stdout=asyncio.subprocess.PIPE
    )
    assert ((await script.communicate())[0], script.returncode) == (b"0\nTrue\n[101, 102]\nINVALID_FIELD\n", 0)
    assert (await contents(client.stream("orders")))[0] == ['{"id": 7}', *"a" * 100, "b", "b"]


async def test_the_worker(client, capsys):
    names, _ = run("run_worker")
    await client.stream("orders/7").append("12")
    working = asyncio.create_task(names["run_worker"](client))
    await until(lambda: working.done() or capsys.readouterr().out == "orders/7 0 12\n")
    assert working.cancel(), working.result()
    await asyncio.wait([working])


def test_the_token(cluster):
    names, _ = run("sign_token", user="a|1", key=(cluster.folder / "keys/backend.key").read_text())
    assert (names["prefix"], names["token"].count(".")) == ("users/a_7C1/", 2)


async def test_the_chat(client):
    names, app = run("handle_chat", client=client, prefix_of=lambda _: "users/manual/")
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
        await http.post("http://app/api/chat", json={"id": "1", "message": {"role": "user", "parts": []}})
    assert (await names["chats"].read("users/manual/", "1"))[-1]["parts"][0]["text"] == "You have sent 1 messages."


async def test_the_push(cluster, client, capsys):
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/push"
    headers = {"authorization": f"Bearer {cluster.token.strip()}"}
    async with httpx.AsyncClient() as http:
        subscription = {"streams": "pushed", "url": url}
        response = await http.put(f"{cluster.urls[0]}/v1/subscriptions/manual", json=subscription, headers=headers)
        assert response.is_success, response.text
        _, app = run("Webhook", secret=response.json()["secret"])
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        serving = asyncio.create_task(server.serve([listener]))
        await client.stream("pushed").append("hello")
        await until(lambda: "pushed ['hello']" in capsys.readouterr().out)
        forged = {"webhook-id": "1", "webhook-timestamp": "1", "webhook-signature": "v1,AAAA"}
        assert [(await http.post(url, json={}, headers=one)).status_code for one in ({}, forged)] == [401, 401]
    server.should_exit = True
    await serving
