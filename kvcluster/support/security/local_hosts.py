"""The host names that no website can have. The store and the API server accept them in their checks against DNS rebinding."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

MAX_HOST_CHARS = 300
"""Any valid host and port fit. A longer header does not become a cache key."""
LOCAL_SUFFIXES = (".localhost", ".local", ".internal", ".svc", ".test", ".localdomain", ".lan")


@lru_cache(maxsize=256)
def is_local_host(host: str) -> bool:
    """Returns whether a Host header has an IP address, or a name that cannot be a public domain.

    The caller rejects a header above MAX_HOST_CHARS first. So a known host costs a request no call of a Python function.
    """
    name = host.rpartition(":")[0] if host.rpartition(":")[2].isdigit() else host
    name = name.strip("[]").rstrip(".").lower()
    if "." not in name and ":" not in name:
        return True
    try:
        ipaddress.ip_address(name)
        return True
    except ValueError:
        return name.endswith(LOCAL_SUFFIXES)
