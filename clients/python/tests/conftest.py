"""Three real nodes with authentication, and a proxy that disturbs the calls to them."""

import asyncio
import contextlib
import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import httpx
import pytest

from tailrace import Client

ROOT = Path(__file__).parents[3]
COMMAND = json.loads(os.environ.get("TAILRACE_COMMAND", "null")) or [
    str(ROOT / "node_modules/.bin/bun"),
    str(ROOT / "src/cli/main.ts"),
]


class Cluster:
    """A node that is killed restarts after a second."""

    def __init__(self, output):
        self.folder = Path(re.search(r"Its data is in (.*)", output)[1])
        self.urls = re.findall(r"^  n\d+  (http\S+)$", output, re.MULTILINE)
        self.token = (self.folder / "admin.token").read_text()

    def signal(self, url, number):
        os.kill(int((self.folder / f"n{self.urls.index(url) + 1}.pid").read_text()), number)

    @contextlib.contextmanager
    def frozen(self, *urls):
        for url in urls:
            self.signal(url, signal.SIGSTOP)
        try:
            yield
        finally:
            for url in urls:
                self.signal(url, signal.SIGCONT)

    async def is_ready(self):
        async with httpx.AsyncClient() as http:
            with contextlib.suppress(httpx.RequestError):
                return all([(await http.get(f"{url}/readyz")).is_success for url in self.urls])


@pytest.fixture(scope="session")
def cluster():
    command = [*COMMAND, "dev", "--nodes", "3", "--port", "0", "--auth", "--push"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dev:
        try:
            output = ""
            while "Try, in another terminal" not in output:
                output += dev.stdout.readline() or pytest.fail(f"The nodes did not start:\n{output}")
            yield Cluster(output)
        finally:
            dev.terminate()
            dev.communicate()


@pytest.fixture
async def client(cluster):
    await until(cluster.is_ready)
    async with Client(cluster.urls, token=cluster.token) as client:
        yield client


@pytest.fixture
def stream(client):
    return client.stream(f"tests/{os.urandom(4).hex()}")


class Proxy:
    """Forwards to a node, and breaks the connection in place of some responses to appends, or holds requests back."""

    def __init__(self, target):
        self.target = httpx.URL(target)
        self.methods = []
        self.loses_every = 0
        self.losses = 0
        self.renames = {}
        self._holds = None
        self._held = []

    @contextlib.contextmanager
    def holding(self, method):
        """Holds every other request of an RPC, beginning with the first, and breaks its connection."""
        self._holds, self._held_last = method, False
        yield
        self._holds = None

    async def release(self):
        """Delivers the held requests, and waits for their responses."""
        assert self._held
        for request in self._held:
            reader, writer = await asyncio.open_connection(self.target.host, self.target.port)
            writer.write(request)
            assert (await reader.readline()).startswith(b"HTTP/1.1")
            writer.close()

    async def _is_held(self, data, reader):
        if not self._holds or f"/{self._holds} HTTP".encode() not in data:
            return False
        self._held_last = not self._held_last
        if self._held_last:
            head, _, body = data.partition(b"\r\n\r\n")
            length = int(re.search(rb"(?i)content-length: (\d+)", head)[1])
            self._held.append(data + await reader.readexactly(length - len(body)))
        return self._held_last

    async def serve(self, reader, writer):
        node_reader, node_writer = await asyncio.open_connection(self.target.host, self.target.port)
        loses = False

        async def forward():
            nonlocal loses
            while (data := await reader.read(1 << 16)) and not await self._is_held(data, reader):
                for old, new in self.renames.items():
                    data = data.replace(old, new)
                for method in re.findall(rb"POST /tailrace\S+/(\w+)", data):
                    self.methods.append(method.decode())
                    appends = sum(one.startswith("Append") for one in self.methods)
                    loses = method.startswith(b"Append") and self.loses_every and appends % self.loses_every == 1
                node_writer.write(data)
            node_writer.close()

        forwarding = asyncio.create_task(forward())
        try:
            while (data := await node_reader.read(1 << 16)) and not loses:
                writer.write(data)
            self.losses += bool(loses)
        finally:
            forwarding.cancel()
            writer.close()
            node_writer.close()


@pytest.fixture
async def proxy(cluster, client):
    """`proxy.client` knows only the proxy."""
    proxy = Proxy(cluster.urls[0])
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
    async with Client(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", token=cluster.token) as proxy.client:
        yield proxy
    server.close()


async def until(holds):
    end = time.monotonic() + 60
    while not (await result if asyncio.iscoroutine(result := holds()) else result):
        assert time.monotonic() < end, "the condition never held"
        await asyncio.sleep(0.02)


async def contents(stream, **options):
    reader = stream.read(**options)
    return [record.text async for record in reader], reader.close_reason
