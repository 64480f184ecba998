"""Reads the user's files that hold a YAML list: the steps, and the accepted alarms."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from apiserver.objects.meta.yaml_reader import describe_yaml_error, read_yaml
from kvcluster.support.files.user_files import read_file


def read_list(file: Path, expected: str, *, may_be_empty: bool = False) -> list[Any]:
    """Returns the items of the YAML list in a file.

    Raises ValueError if the file cannot be read or holds no list. `expected` describes the right content for that
    message.
    """
    try:
        items, duplicates = read_yaml(read_file(file), rejects_local_tags=True)
    except OSError as error:
        raise ValueError(f"{file}: {error.strerror or error}") from None
    except (yaml.YAMLError, ValueError) as error:
        raise ValueError(f"{file}: {describe_yaml_error(error)}") from None
    if duplicates:
        raise ValueError(f"{file}: {duplicates[0]}")
    if items is None:
        items = []
    if not isinstance(items, list) or not (items or may_be_empty):
        raise ValueError(f"{file}: expected {expected}")
    return items
