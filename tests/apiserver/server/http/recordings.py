"""Compares responses with those that were recorded from a real kube-apiserver."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

_REPLACED = (
    (re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"), "<uid>"),
    (re.compile(r"kube-api-access-[a-z0-9]{5}"), "<token volume>"),
    (re.compile(r"^20\d\d-\d\d-\d\dT\d\d:\d\d:\d\dZ$"), "<time>"),
)
_RECORDED_ONLY = "openshift-service-ca.crt"
"""A ConfigMap that only the recorded server mounts into pods, in the volume with the service account token."""


def normalize(value: Any, key: str = "") -> Any:
    """Replaces values that differ at each run, such as uids and times, and removes managedFields. `key` is the value's field."""
    if isinstance(value, dict):
        return {name: normalize(item, name) for name, item in value.items() if name != "managedFields"}
    if isinstance(value, list):
        return [normalize(item, key) for item in value if not _is_recorded_only(item)]
    if not isinstance(value, str):
        return value
    if key == "resourceVersion":
        return "<rv>"
    if key == "cells" and re.fullmatch(r"\d+s", value):
        return "<age>"
    for pattern, replacement in _REPLACED:
        value = pattern.sub(replacement, value)
    return value


def _is_recorded_only(item: Any) -> bool:
    return isinstance(item, dict) and (item.get("configMap") or {}).get("name") == _RECORDED_ONLY


def differences(expected: Any, found: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yields the path, expected value and actual value of each difference."""
    if isinstance(expected, dict) and isinstance(found, dict):
        for key in sorted(expected.keys() | found.keys()):
            yield from differences(expected.get(key), found.get(key), f"{path}.{key}")
    elif isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        for index, (left, right) in enumerate(zip(expected, found, strict=True)):
            yield from differences(left, right, f"{path}[{index}]")
    elif expected != found:
        yield path, expected, found
