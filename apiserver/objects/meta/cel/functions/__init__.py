"""The CEL function libraries of Kubernetes 1.37, one module for each topic, without `math` and `base64`.

Upstream: apiserver/pkg/cel/library, and cel-go's package ext.
"""

from __future__ import annotations

from functools import lru_cache

from apiserver.objects.meta.cel.functions import (
    addresses,
    authorization,
    lists,
    operators,
    quantities,
    strings,
    times,
    urls,
)
from apiserver.objects.meta.cel.functions.declaring import Functions


@lru_cache(maxsize=1)
def functions() -> Functions:
    """Returns all overloads by name."""
    found: Functions = {}
    for module in (operators, times, strings, lists, addresses, urls, quantities, authorization):
        for overload in module.FUNCTIONS:
            found.setdefault(overload.name, []).append(overload)
    return found
