"""A name with several addresses, and the proxies of the environment."""

import asyncio
import contextlib
import os
import re
import socket
import ssl
import subprocess

import httpx
import pytest
from conftest import COMMAND, contents, until

import tailrace
from tailrace import Client

NAME = "nodes.test"
ADDRESSES = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]


@pytest.fixture
def names(monkeypatch):
    """The resolver knows only this table."""
    table = {}

    def getaddrinfo(host, port, *_, **__):
        host = host.decode() if isinstance(host, bytes) else host
        if not (addresses := [host] if host.startswith("127.") else table.get(host)):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port or 0)) for address in addresses]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    for variable in [one for one in os.environ if one.lower().endswith("_proxy")]:
        monkeypatch.delenv(variable)
    return table


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    subprocess.run([*COMMAND, "certs", "init", "--host", NAME], cwd=folder, check=True, capture_output=True)
    return folder / "certs"


@contextlib.asynccontextmanager
async def fronts(cluster, certs=None):
    """Puts each node at one address, all with one port. Yields the port, and the address and Host of each call."""
    tls, calls, port = None, [], 0
    if certs:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certs / "server.crt", certs / "server.key")

    async def serve(reader, writer):
        address = writer.get_extra_info("sockname")[0]
        node = httpx.URL(cluster.urls[ADDRESSES.index(address)])
        node_reader, node_writer = await asyncio.open_connection(node.host, node.port)

        async def pipe(source, target):
            with contextlib.suppress(OSError), contextlib.closing(target):
                while data := await source.read(1 << 16):
                    calls.extend((address, host.decode()) for host in re.findall(rb"(?i)\nhost: ([^:]+)", data))
                    target.write(re.sub(rb"^POST http://[^/]+", b"POST ", data))

        await asyncio.gather(pipe(reader, node_writer), pipe(node_reader, writer))

    with contextlib.ExitStack() as servers:
        for address in ADDRESSES:
            server = servers.enter_context(
                contextlib.closing(await asyncio.start_server(serve, address, port, ssl=tls))
            )
            port = server.sockets[0].getsockname()[1]
        yield port, calls


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_calls_leave_a_frozen_node_behind_a_name(cluster, stream, names, certs, scheme):
    names[NAME] = ADDRESSES
    tls = ssl.create_default_context(cafile=certs / "ca.crt")
    async with (
        fronts(cluster, certs if scheme == "https" else None) as (port, calls),
        Client(f"{scheme}://{NAME}:{port}", token=cluster.token, tls=tls, retry_for=30) as client,
    ):
        own = client.stream(stream.name)
        await own.append("a")
        with cluster.frozen(cluster.urls[ADDRESSES.index(calls[-1][0])]):
            assert await own.append("b") == 1
            assert await contents(own) == (["a", "b"], None)
    assert {host for _, host in calls} == {NAME}


async def test_the_certificate_is_checked_against_the_name(cluster, names, certs):
    names["other.test"] = ADDRESSES
    tls = ssl.create_default_context(cafile=certs / "ca.crt")
    async with fronts(cluster, certs) as (port, calls), Client(f"https://other.test:{port}", tls=tls) as client:
        with pytest.raises(tailrace.UnavailableError, match=r"not valid for 'other\.test'"):
            await client.stream("a").describe()
    assert calls == []


async def test_calls_follow_the_addresses_of_a_name_and_outlast_its_resolver(cluster, stream, names, monkeypatch):
    names[NAME] = ADDRESSES[:1]
    async with fronts(cluster) as (port, calls), Client(f"http://{NAME}:{port}", token=cluster.token) as client:
        own = client.stream(stream.name)
        await own.append("a")
        names[NAME] = ADDRESSES[:2]
        with cluster.frozen(cluster.urls[0]):
            assert await own.append("b") == 1

        async def is_at_the_third():
            await own.describe()
            return calls[-1][0] == ADDRESSES[2]

        monkeypatch.setattr("tailrace._routes._REFRESH_S", 0)
        names[NAME] = ADDRESSES[2:]
        await until(is_at_the_third)
        monkeypatch.setattr("tailrace._routes._EXPIRY_S", 0)
        del names[NAME]
        assert await own.append("c") == 2


async def test_an_address_without_a_node_is_skipped_even_without_retries(cluster, stream, names):
    names[NAME] = ["127.0.0.5", *ADDRESSES]
    async with (
        fronts(cluster) as (port, _),
        Client(f"http://{NAME}:{port}", token=cluster.token, retry_for=0) as client,
    ):
        assert await client.stream(stream.name).describe() is None


async def test_an_unknown_name_is_named(names):
    async with Client(f"http://{NAME}:8400") as client:
        with pytest.raises(tailrace.UnavailableError, match=f"{NAME}.*not known"):
            await client.stream("a").describe()


async def test_a_proxy_of_the_environment_resolves_the_name(cluster, stream, names, monkeypatch):
    async with fronts(cluster) as (port, calls), Client(f"http://{NAME}:8400", token=cluster.token) as client:
        monkeypatch.setenv("HTTP_PROXY", f"{ADDRESSES[1]}:{port}")
        assert await client.stream(stream.name).append("a") == 0
    assert set(calls) == {(ADDRESSES[1], NAME)}


@pytest.mark.parametrize("variable", ["HTTP_PROXY", "all_proxy"])
async def test_a_failure_names_the_variable_of_the_proxy(cluster, stream, names, monkeypatch, variable):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        monkeypatch.setenv(variable, f"http://user:secret@127.0.0.1:{unused.getsockname()[1]}")
        async with Client(cluster.urls[0], token=cluster.token) as client:
            with pytest.raises(tailrace.UnavailableError, match=rf"{variable}.*add 127\.0\.0\.1 to NO_PROXY") as raised:
                await client.stream(stream.name).describe()
        assert "secret" not in str(raised.value)
        monkeypatch.setenv("NO_PROXY", "other.test, 127.0.0.1")
        async with Client(cluster.urls[0], token=cluster.token) as client:
            assert await client.stream(stream.name).describe() is None
