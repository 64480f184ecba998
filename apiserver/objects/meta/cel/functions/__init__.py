"""The CEL function libraries of Kubernetes, one module for each topic, without `math` and `base64`.

Upstream: apiserver/pkg/cel/library, and cel-go's package ext.
"""

from __future__ import annotations

from functools import cache

from apiserver.features import FeatureSet, current_features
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


def functions() -> Functions:
    """Returns the overloads of the current Kubernetes version, by name."""
    return _collect(current_features())


@cache
def _collect(features: FeatureSet) -> Functions:
    modules = operators, times, strings, lists, addresses, urls, quantities, authorization
    overloads = [overload for module in modules for overload in module.FUNCTIONS]
    if features.enabled["CelListExtension"]:
        overloads += lists.EXTENSION
    if not features.enabled["CelDurationOfIntRemoved"]:
        overloads.append(operators.DURATION_OF_INT)
    by_name: Functions = {}
    for overload in overloads:
        by_name.setdefault(overload.name, []).append(overload)
    return by_name
