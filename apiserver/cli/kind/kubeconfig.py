"""Adds the entries of a cluster to the user's kubeconfig, and removes them, in the files that kind would choose.

A real kind cluster has entries of the same names, so ours carry an extension that marks them. Entries without the marker are
never replaced or removed.

A file is edited as a tree of YAML nodes, whose scalars are not interpreted. PyYAML and Go disagree on values such as `1e3`
or `y`, so loading and dumping the file could change the user's other entries.

Upstream: pkg/cluster/internal/kubeconfig in kind.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import yaml

from apiserver.cli.kind.config import KindError
from kvcluster.support.files.private_files import open_private_file
from kvcluster.support.files.user_dirs import find_home
from kvcluster.support.files.user_files import read_file

SECTIONS = ("clusters", "contexts", "users")
MARKER = "kvcluster"
"""The name of the extension in the entries under `clusters` that the stand-in has written."""
LOCK_TIMEOUT_S = 10.0
"""How long to wait for the lock file. An edit takes milliseconds, so after this time its owner has probably been killed."""
LOCK_POLL_S = 0.02


def context_name(cluster: str) -> str:
    """Returns the name of a cluster's context, which its entries under `clusters` and `users` have too."""
    return f"kind-{cluster}"


def rename_entries(kubeconfig: Mapping[str, Any], cluster: str) -> dict[str, Any]:
    """Returns the kubeconfig of a kind cluster, with the address and the credentials of a kubeconfig of `apiserver up`."""
    name = context_name(cluster)
    marker = {"name": MARKER, "extension": {"provider": "apiserver kind"}}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{"name": name, "cluster": {**kubeconfig["clusters"][0]["cluster"], "extensions": [marker]}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "users": [{"name": name, "user": kubeconfig["users"][0]["user"]}],
    }


def list_files(explicit: str) -> list[Path]:
    """Returns the files that kubectl would read. `explicit` is the value of --kubeconfig, or ""."""
    if explicit:
        return [Path(explicit)]
    names = dict.fromkeys(filter(None, os.environ.get("KUBECONFIG", "").split(os.pathsep)))
    home = find_home() or Path()  # without one, kubectl looks in the working directory
    return [Path(name) for name in names] or [home / ".kube" / "config"]


def check_free(files: list[Path], cluster: str) -> None:
    """Raises KindError if one of the files has entries of another cluster of this name, which ours would replace or hide."""
    for path in files:
        _check_free(path, _read(path), context_name(cluster))


def _check_free(path: Path, root: yaml.MappingNode, name: str) -> None:
    if _has_foreign_entries(root, name):
        raise KindError(
            f'{path} has entries "{name}" that kvcluster\'s stand-in for kind did not write, probably those of a real '
            "kind cluster; choose another --name or --kubeconfig"
        )


def add_cluster(files: list[Path], cluster: str, kubeconfig: Mapping[str, Any]) -> None:
    """Merges a result of `rename_entries` into the first file that exists, or else the last, and selects its context."""
    check_free(files, cluster)
    path = next((path for path in files if path.is_file()), files[-1])
    name = context_name(cluster)
    ours = yaml.compose(yaml.safe_dump(kubeconfig), yaml.SafeLoader)
    with _locked(path):
        root = _read(path)
        _check_free(path, root, name)  # the real kind may have written since the first check
        for section in SECTIONS:
            entries = _list_entries(root, section)
            (entry,) = _list_entries(ours, section)
            position = next((index for index, old in enumerate(entries) if _name_of(old) == name), len(entries))
            entries[position : position + 1] = [entry]
            _set_entries(root, section, entries)
        _set(root, "current-context", _get(ours, "current-context"))
        for key in ("apiVersion", "kind"):
            if _get(root, key) is None:
                _set(root, key, _get(ours, key))
        _write(path, root)


def remove_cluster(files: list[Path], cluster: str) -> list[Path]:
    """Removes our entries of a cluster from all files. Returns the files that keep foreign entries of that name."""
    name = context_name(cluster)
    kept = []
    for path in files:
        root = _read(path)
        if _has_foreign_entries(root, name):
            kept.append(path)
        if not _has_own_entries(root, name):
            continue  # without a lock file, because the directory may be missing or read-only
        with _locked(path):
            root = _read(path)
            if _has_own_entries(root, name):
                for section in SECTIONS:
                    others = [entry for entry in _list_entries(root, section) if _name_of(entry) != name]
                    _set_entries(root, section, others)
                current = _get(root, "current-context")
                if current is not None and current.value == name:
                    _set(root, "current-context", None)
                _write(path, root)
    return kept


def _has_own_entries(root: yaml.MappingNode, name: str) -> bool:
    clusters = [_get(entry, "cluster") for entry in _list_entries(root, "clusters") if _name_of(entry) == name]
    return bool(clusters) and all(MARKER in map(_name_of, _list_entries(cluster, "extensions")) for cluster in clusters)


def _has_foreign_entries(root: yaml.MappingNode, name: str) -> bool:
    has_entries = any(name in map(_name_of, _list_entries(root, section)) for section in SECTIONS)
    return has_entries and not _has_own_entries(root, name)


# -- the file -----------------------------------------------------------------------------------------------------------


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Holds the lock file that kubectl and kind use. They fail at once if it exists; here, concurrent commands wait."""
    lock = path.with_name(f"{path.name}.lock")
    path.parent.mkdir(parents=True, exist_ok=True)
    for _ in range(int(LOCK_TIMEOUT_S / LOCK_POLL_S)):
        with suppress(FileExistsError):
            os.close(os.open(lock, os.O_CREAT | os.O_EXCL, 0))
            break
        time.sleep(LOCK_POLL_S)
    else:
        raise KindError(f"failed to lock config file: {lock} exists; remove it if no other command edits {path.name}")
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)


def _read(path: Path) -> yaml.MappingNode:
    """Returns the document in a file. It is empty if the file is empty or missing."""
    try:
        root = yaml.compose(read_file(path), yaml.SafeLoader)
    except FileNotFoundError:
        root = None
    except yaml.YAMLError, RecursionError:
        raise KindError(f"{path} is not valid YAML") from None  # PyYAML's message would quote the credentials
    if root is None or _is_null(root):
        return yaml.MappingNode(yaml.SafeLoader.DEFAULT_MAPPING_TAG, [])
    if not isinstance(root, yaml.MappingNode):
        raise KindError(f"{path} is not a kubeconfig")
    for section in SECTIONS:
        entries = _get(root, section)
        if entries is not None and not _is_null(entries) and not isinstance(entries, yaml.SequenceNode):
            raise KindError(f"{path} is not a kubeconfig: {section} must be a list")
    return root


def _write(path: Path, root: yaml.MappingNode) -> None:
    """Replaces the file atomically. A symlink stays, and so does the owner if root edits the file of another user."""
    path = path.resolve()
    if path.exists() and not path.is_file():
        raise KindError(f"{path} is not a regular file")
    root.flow_style = False
    root.value.sort(key=lambda item: str(item[0].value))
    with open_private_file(path) as file:
        file.write(yaml.serialize(root, Dumper=yaml.SafeDumper, width=math.inf, allow_unicode=True).encode())
        with suppress(FileNotFoundError, PermissionError):
            old = path.stat()
            os.fchown(file.fileno(), old.st_uid, old.st_gid)
        # The file has the user's other credentials. Without this, a power failure could leave an empty file in its place.
        file.flush()
        os.fsync(file.fileno())


# -- YAML nodes ---------------------------------------------------------------------------------------------------------


def _is_null(node: yaml.Node) -> bool:
    return node.tag == "tag:yaml.org,2002:null"


def _get(mapping: yaml.Node | None, key: str) -> yaml.Node | None:
    if not isinstance(mapping, yaml.MappingNode):
        return None
    return next((value for name, value in mapping.value if name.value == key), None)


def _set(mapping: yaml.MappingNode, key: str, value: yaml.Node | None) -> None:
    """Sets a key; None removes it."""
    mapping.value = [item for item in mapping.value if item[0].value != key]
    if value is not None:
        mapping.value.append((yaml.ScalarNode(yaml.SafeLoader.DEFAULT_SCALAR_TAG, key), value))


def _list_entries(mapping: yaml.Node | None, key: str) -> list[yaml.Node]:
    entries = _get(mapping, key)
    return list(entries.value) if isinstance(entries, yaml.SequenceNode) else []


def _set_entries(mapping: yaml.MappingNode, key: str, entries: list[yaml.Node]) -> None:
    """Sets a list. Like kind, it omits an empty one."""
    _set(mapping, key, yaml.SequenceNode(yaml.SafeLoader.DEFAULT_SEQUENCE_TAG, entries) if entries else None)


def _name_of(entry: yaml.Node) -> object:
    name = _get(entry, "name")
    return None if name is None else name.value
