"""Chooses the HTTP proxy for the URL of a webhook or an OIDC issuer.

Upstream: golang.org/x/net/http/httpproxy.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from apiserver.server.upstreams.services import ServiceLister

_ALWAYS_DIRECT = ("localhost", "127.0.0.0/8", "::1", ".svc", ".cluster.local")


def choose_proxy(url: str, environment: Mapping[str, str]) -> str:
    """Returns the URL of the proxy that the variables name for `url`, or "". Raises ValueError for an invalid URL."""
    parsed = urlsplit(url)
    proxy = environment.get(f"{parsed.scheme.upper()}_PROXY") or environment.get(f"{parsed.scheme}_proxy")
    if not proxy:
        return ""
    port = parsed.port or (443 if parsed.scheme == "https" else 80)
    no_proxy = environment.get("NO_PROXY") or environment.get("no_proxy", "")
    for entry in (*_ALWAYS_DIRECT, *no_proxy.lower().split(",")):
        if _matches(entry.strip(), parsed.hostname or "", port):
            return ""
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, host: str, port: int) -> bool:
    if entry == "*":
        return True
    if entry.count(":") == 1 or entry.startswith("["):
        entry = entry.removesuffix(f":{port}").strip("[]")
    with suppress(ValueError):
        address = ip_address(host)
        with suppress(ValueError):
            return address in ip_network(entry, strict=False)
        return False
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))


async def find_proxy(url: str, objects: ServiceLister | None) -> str:
    """Works like `choose_proxy` in this process, but returns "" for the address of a Service, pod or node in `objects`."""
    proxy = choose_proxy(url, os.environ)
    if proxy and objects is not None and await _is_in_cluster(urlsplit(url).hostname or "", objects):
        return ""
    return proxy


async def _is_in_cluster(host: str, objects: ServiceLister) -> bool:
    for node in await objects.list_cached("nodes"):
        if any(entry.get("address") == host for entry in node.get("status", {}).get("addresses") or ()):
            return True
    try:
        ip_address(host)
    except ValueError:
        return False
    for service in await objects.list_cached("services"):
        if host in (service["spec"].get("clusterIPs") or ()):
            return True
    return any({"ip": host} in (pod.get("status", {}).get("podIPs") or ()) for pod in await objects.list_cached("pods"))
