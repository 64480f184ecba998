"""Loads the tables that `make kinds` generates, for any served version of Kubernetes.

A file has the table of the newest version. Under "older" it has one JSON merge patch for each older version, newest
first. Each patch applies to the result of the previous one:

    {"kubernetes": "1.37.1", "types": {…}, "older": {"1.36": {"core.v1.VolumeMount": {"f": {"bindMountOptions": null}}}}}
"""

from __future__ import annotations

from importlib.resources import files
from typing import Any

import orjson

from apiserver.objects.meta.patches import merge_patch

_POLICY_TYPES = "admissionregistration.v1."
_BETA_POLICY_TYPES = "admissionregistration.v1beta1."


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
    return _derive_policy_types(newest) | table


def _derive_policy_types(newest: dict[str, Any]) -> dict[str, Any]:
    """Returns the types that kinds/beta_versions.py needs in every Kubernetes version: those of v1, and copies for v1beta1."""
    types = {name: entry for name, entry in newest.items() if name.startswith(_POLICY_TYPES)}
    copies: dict[str, Any] = orjson.loads(orjson.dumps(types).decode().replace(_POLICY_TYPES, _BETA_POLICY_TYPES))
    return types | copies
