"""The functions of CEL in Kubernetes 1.37, with a module for each topic. It has neither `math` nor `base64`."""

from __future__ import annotations

from functools import lru_cache

from apiserver.objects.meta.cel.functions import addresses, authorization, lists, operators, quantities, strings, times
from apiserver.objects.meta.cel.functions.declaring import Functions


@lru_cache(maxsize=1)
def functions() -> Functions:
    """All overloads by name."""
    found: Functions = {}
    for module in (operators, times, strings, lists, addresses, quantities, authorization):
        for overload in module.FUNCTIONS:
            found.setdefault(overload.name, []).append(overload)
    return found
