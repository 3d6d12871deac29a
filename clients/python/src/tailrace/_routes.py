"""Chooses the address that calls go to.

One name may stand for many nodes, and a frozen node still accepts connections. So the client resolves names itself, and
treats each address as a node.
"""

import asyncio
import ipaddress
import itertools
import math
import os
import random
import re
import socket
import time
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass, field

import httpx

_REFRESH_S = 5.0
"""Older addresses are used while the name is resolved again."""
_EXPIRY_S = 30.0
"""Older addresses are used only if the resolver fails or is slow."""
_LOOKUP_WAIT_MAX_S = 1.0


@dataclass(frozen=True, slots=True)
class Proxy:
    variable: str
    url: str = field(repr=False)
    """May contain a password."""


@dataclass(frozen=True, slots=True)
class Route:
    url: str
    address: str | None = None
    """None if the URL has an address, a proxy resolves its name, or no lookup has succeeded yet."""
    proxy: Proxy | None = None

    def __str__(self) -> str:
        if self.proxy:
            return f"{self.url} through the proxy in {self.proxy.variable}"
        return f"{self.url} at {self.address}" if self.address else self.url

    @property
    def hint(self) -> str:
        """For a failure that no node has reported."""
        return f"Check the proxy, or add {httpx.URL(self.url).host} to NO_PROXY" if self.proxy else ""


@dataclass(slots=True)
class _Name:
    resolved_at: float = -math.inf
    lookup: asyncio.Task[None] | None = None
    lookup_began_at: float = 0.0


class Routes:
    def __init__(self, urls: Sequence[str]) -> None:
        self.all = [Route(url, proxy=_proxy_for(url)) for url in random.sample(urls, len(urls))]
        """Calls use the first. A route that fails becomes the last."""
        self._names = {route.url: _Name() for route in self.all if not route.proxy and _has_name(route.url)}

    async def choose(self) -> Route:
        url = self.all[0].url
        if (name := self._names.get(url)) and (age_s := time.monotonic() - name.resolved_at) > _REFRESH_S:
            if not name.lookup or name.lookup.done() or name.lookup.get_loop().is_closed():
                name.lookup = asyncio.Task(self._resolve(url, keeps_first=age_s <= _EXPIRY_S))
                name.lookup_began_at = time.monotonic()
            wait_s = name.lookup_began_at + _LOOKUP_WAIT_MAX_S - time.monotonic()
            if age_s > _EXPIRY_S and wait_s > 0:
                await asyncio.wait([name.lookup], timeout=wait_s)
        return self.all[0]

    def leave(self, route: Route) -> None:
        if route in self.all:
            self.all.remove(route)
            self.all.append(route)
            if route.url in self._names:
                self._names[route.url].resolved_at = -math.inf

    def close(self) -> None:
        for name in self._names.values():
            if name.lookup and not name.lookup.get_loop().is_closed():
                name.lookup.cancel()

    async def _resolve(self, url: str, *, keeps_first: bool) -> None:
        """New addresses come before those that have failed. Without an answer, the known addresses stay."""
        found = [Route(url, address) for address in await _addresses_of(httpx.URL(url))]
        self._names[url].resolved_at = time.monotonic()
        if found:
            kept = [route for route in self.all if route.url != url or route in found]
            place = 1 if keeps_first and self.all[0] in kept else 0
            self.all = kept[:place] + [route for route in found if route not in kept] + kept[place:]


async def _addresses_of(url: httpx.URL) -> list[str]:
    """Alternates between IPv6 and IPv4, because a network may drop one of them."""
    host, port = url.raw_host.decode(), url.port or (443 if url.scheme == "https" else 80)
    try:
        infos = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError, ValueError, RuntimeError:
        return []
    families: dict[int, list[str]] = {}
    for family, _, _, _, address in infos:
        # A URL can't name the interface of a link-local address.
        if not any(address[3:]):
            families.setdefault(family, []).append(str(address[0]))
    return list(dict.fromkeys(one for row in itertools.zip_longest(*families.values()) for one in row if one))


def _has_name(url: str) -> bool:
    try:
        ipaddress.ip_address(httpx.URL(url).host)
    except ValueError:
        return True
    return False


def _proxy_for(url: str) -> Proxy | None:
    """Reads the variables that httpx reads."""
    target, proxies = httpx.URL(url), urllib.request.getproxies()
    names = (f".{target.host}", f".{target.netloc.decode()}")
    for entry in proxies.get("no", "").lower().split(","):
        exempt = re.sub(r"^(\w+://\*?)?\.?", "", entry.strip())
        if exempt == "*" or (exempt and any(name.endswith(f".{exempt}") for name in names)):
            return None
    for scheme in (target.scheme, "all"):
        if proxy := proxies.get(scheme):
            variables = (name for name in (f"{scheme}_proxy", f"{scheme.upper()}_PROXY") if name in os.environ)
            return Proxy(next(variables, "the system's settings"), proxy if "://" in proxy else f"http://{proxy}")
    return None
