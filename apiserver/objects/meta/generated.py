"""Loads the tables that `make kinds` generates, for any served version of Kubernetes.

A file has the table of the newest version. Under "older" it has one JSON merge patch for each older version, newest
first. Each patch applies to the result of the previous one:

    {"kubernetes": "1.37.1", "types": {…}, "older": {"1.36": {"core.v1.VolumeMount": {"f": {"bindMountOptions": null}}}}}
"""

from __future__ import annotations

from importlib.resources import files
from typing import Any

import orjson

from apiserver.features import BETA_APIS
from apiserver.objects.meta.patches import merge_patch

_BETA_PACKAGES = frozenset(f"{api.group.partition('.')[0]}.{api.version}" for api in BETA_APIS)
"""The prefixes of the names of beta types, such as "resource.v1beta2"."""


class _Table(dict[str, Any]):
    """The entries of one Kubernetes version. `table[name]` also finds the types that beta APIs need.

    A beta type is derived from its v1 type when it is asked for, so a server without beta APIs does not pay for it. If v1
    came in a later Kubernetes version, its type is taken from the newest one.
    """

    def __init__(self, entries: dict[str, Any], newest: dict[str, Any]) -> None:
        super().__init__(entries)
        self._later_entries = {name: newest[name] for name in newest.keys() - entries.keys()}

    def __missing__(self, name: str) -> Any:
        package, _, type_name = name.rpartition(".")
        if package not in _BETA_PACKAGES:
            return self._later_entries[name]
        v1_package = f"{package.partition('.')[0]}.v1"
        v1_entry = orjson.dumps(self[f"{v1_package}.{type_name}"]).decode()
        return orjson.loads(v1_entry.replace(f"{v1_package}.", f"{package}."))


def load_table(package: str, filename: str, key: str, version: str) -> dict[str, Any]:
    """Returns the table `key` from a package's data file, for a Kubernetes version such as "1.34"."""
    content = orjson.loads(files(package).joinpath(filename).read_bytes())
    newest: dict[str, Any] = content[key]
    table = newest
    if version in content["older"]:
        for older, patch in content["older"].items():
            table = merge_patch(table, patch)
            if older == version:
                break
    return _Table(table, newest)
