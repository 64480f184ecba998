"""Keeps the clients of a local cluster away from the proxy of HTTP_PROXY and HTTPS_PROXY.

Go never uses a proxy for a loopback address. Python's clients and gRPC's C core do, unless `no_proxy` names that address.
Do not use this module for a real cluster, which may be reachable only through the proxy.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit


def _has_proxy(environment: Mapping[str, str]) -> bool:
    """Returns whether a variable names a proxy."""
    names = ("http_proxy", "https_proxy", "all_proxy", "grpc_proxy")
    return any(environment.get(name) or environment.get(name.upper()) for name in names)


def build_no_proxy(environment: Mapping[str, str], urls: Sequence[str]) -> dict[str, str]:
    """Returns the variables with which clients reach the hosts of `urls` directly. They keep the entries of `environment`."""
    hosts = [host for url in urls if (host := urlsplit(url).hostname)]
    if not hosts:
        return {}
    if not _has_proxy(environment):
        # Our `no_proxy` would hide a NO_PROXY that a test sets later, and bypass a test's own proxy. On macOS and Windows,
        # it would also make Python ignore the proxy of the system's settings.
        return {}

    # Clients disagree on which spelling wins, so a new spelling must not hide the entries of the other one.
    lower, upper = environment.get("no_proxy", ""), environment.get("NO_PROXY", "")
    variables = {"no_proxy": lower or upper, "NO_PROXY": upper or lower}
    if "no_grpc_proxy" in environment:  # gRPC then reads neither of the others
        variables["no_grpc_proxy"] = environment["no_grpc_proxy"]
    return {name: _add_hosts(value, hosts) for name, value in variables.items()}


def _add_hosts(value: str, hosts: Sequence[str]) -> str:
    if value.strip() == "*":  # it means all hosts only if it stands alone
        return value
    entries = value.split(",") if value else []
    for host in hosts:
        if host not in map(str.strip, entries):
            entries.append(host)
    return ",".join(entries)


class _Bypass:
    """The changes that one block of `bypassing_proxy` makes to `os.environ`."""

    def __init__(self, urls: Sequence[str]) -> None:
        self._urls = urls
        self._before: dict[str, str | None] = {}
        self._after: dict[str, str] = {}

    def apply(self) -> None:
        self._after = build_no_proxy(os.environ, self._urls)
        self._before = {name: os.environ.get(name) for name in self._after}
        os.environ.update(self._after)

    def undo(self) -> None:
        for name, value in self._before.items():
            if os.environ.get(name) != self._after[name]:
                continue  # the user has changed it since
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value


_lock = threading.RLock()
_bypasses: list[_Bypass] = []
"""The blocks that are running, oldest first."""


@contextmanager
def bypassing_proxy(urls: Sequence[str]) -> Iterator[None]:
    """Sets the variables of `build_no_proxy` in this process, inside the block.

    Blocks may end in any order. For example, a session fixture that starts in the middle of a test outlives that test's fixtures.
    """
    bypass = _Bypass(urls)
    with _lock:
        bypass.apply()
        _bypasses.append(bypass)
    try:
        yield
    finally:
        with _lock:
            newer = _bypasses[_bypasses.index(bypass) + 1 :]
            for other in reversed(newer):
                other.undo()
            bypass.undo()
            _bypasses.remove(bypass)
            for other in newer:
                other.apply()
