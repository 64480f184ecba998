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


def load_table(package: str, filename: str, key: str, version: str) -> dict[str, Any]:
    """Returns the table `key` from a package's data file, for a Kubernetes version such as "1.34"."""
    content = orjson.loads(files(package).joinpath(filename).read_bytes())
    table: dict[str, Any] = content[key]
    if version in content["older"]:
        for older, patch in content["older"].items():
            table = merge_patch(table, patch)
            if older == version:
                break
    return table
