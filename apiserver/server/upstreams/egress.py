"""Chooses the HTTP proxy for the URL of a webhook or an OIDC issuer.

Upstream: golang.org/x/net/http/httpproxy.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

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
