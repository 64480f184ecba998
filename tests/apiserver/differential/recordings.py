"""The file format of recorded requests and responses: JSON lines, compressed with xz. `xzcat` shows them.

The first line names the version of Kubernetes that was recorded, as in {"kubernetes":"1.37"}. A file without it is of 1.34.
"""

from __future__ import annotations

import json
import lzma
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from apiserver.features.feature_set import KubernetesVersion, parse_version
from benchmarks.control_planes import kubernetes_version
from tests.apiserver.differential.versions import compared_version, set_compared_version

_HEADER = '{"kubernetes":'


def save(path: Path, rows: Iterable[Any], *, append: bool = False, preset: int = 9) -> None:
    """Writes one line for each row. `preset` is the compression level of xz, from 0 to 9."""
    with lzma.open(path, "at" if append else "wt", encoding="utf-8", preset=preset) as file:
        if not append:
            file.write(f'{_HEADER}"{compared_version()}"}}\n')
        file.writelines(json.dumps(row, separators=(",", ":")) + "\n" for row in rows)


def load(path: Path, only: str = "") -> Iterator[Any]:
    """Yields the rows. `only` is a regular expression for the first string of a row, which is tested before it is parsed."""
    with lzma.open(path, "rt", encoding="utf-8") as file:
        rows = (line for line in file if not line.startswith(_HEADER))
        yield from (json.loads(row) for row in rows if not only or re.search(only, row.split('"', 2)[1]))


def version_of(path: Path) -> KubernetesVersion:
    """Returns the version of Kubernetes that a file was recorded from."""
    with lzma.open(path, "rt", encoding="utf-8") as file:
        line = file.readline()
    return parse_version(json.loads(line)["kubernetes"]) if line.startswith(_HEADER) else "1.34"


def select_version(replayed: Path | None) -> None:
    """Makes a command compare at the version of the recording that it replays, or else of the installed kube-apiserver."""
    set_compared_version(version_of(replayed) if replayed else parse_version(kubernetes_version()))


def sample_path(directory: Path, name: str) -> Path:
    """Returns the path of a sample of the compared version, such as sample-1.37.jsonl.xz. That of 1.34 has no version."""
    version = compared_version()
    return directory / (f"{name}.jsonl.xz" if version == "1.34" else f"{name}-{version}.jsonl.xz")
