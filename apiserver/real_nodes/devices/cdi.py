"""Reads Container Device Interface (CDI) specs, in which drivers describe what a container needs for a device.

Each file describes one device kind, such as "example.com/gpu", and for each device the environment variables, device
nodes and mounts that a container gets. A device ID has the form "KIND=NAME".

Source: the CDI 1.0 specification. Upstream: github.com/cncf-tags/container-device-interface.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.nodes.runtime import DeviceNode, Mount
from apiserver.objects.meta import load_documents
from apiserver.sandbox.safe_open import read_beneath

MAX_FILE_BYTES = 1024 * 1024
"""A larger file counts as invalid. Drivers write these files, and the kubelet must not read one of any size."""
MAX_FILES = 10_000
"""The maximum number of files that are read from a directory.

A driver writes about one for each claim, so only a leak reaches this. Devices in further files are unresolvable.
"""
MAX_ERRORS = 10
"""The maximum number of invalid files that an error lists.

The error goes into an Event, so further ones are left out.
"""
_VENDOR = r"[A-Za-z](?:[A-Za-z0-9_.-]*[A-Za-z0-9])?"
_KIND = re.compile(rf"{_VENDOR}/[A-Za-z](?:[A-Za-z0-9_-]*[A-Za-z0-9])?")
_NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9_.:-]*[A-Za-z0-9])?")
_UNSUPPORTED = ("netDevices", "intelRdt")


class CdiError(Exception):
    """A device is not in any CDI spec, or cannot be injected into a container. The message is used in events."""


class Edits(NamedTuple):
    """CDI container edits. `hooks` are binaries that should run before the container starts; nodes do not run them."""

    env: Sequence[tuple[str, str]] = ()
    mounts: Sequence[Mount] = ()
    devices: Sequence[DeviceNode] = ()
    groups: Sequence[int] = ()
    hooks: Sequence[str] = ()


class _SpecDevice(NamedTuple):
    """A device in a CDI spec. `shared` holds the edits that apply to all devices in the spec."""

    path: Path
    shared: Object
    own: Object


def find_edits(directory: Path, ids: Iterable[str]) -> Edits:
    """Returns the container edits for devices such as "example.com/gpu=gpu-0". Raises CdiError.

    Invalid files are ignored, unless a requested device is not in any valid file.
    """
    wanted = list(dict.fromkeys(ids))
    if not wanted:
        return Edits()
    devices, errors = _read_dir(directory)
    missing = [id for id in wanted if id not in devices]
    if missing:
        raise CdiError("; ".join([f"unresolvable CDI devices {', '.join(missing)}", *errors[:MAX_ERRORS]]))
    all_edits: dict[str | Path, Object] = {}
    for id in wanted:
        if len(devices[id]) > 1:
            names = " and ".join(device.path.name for device in devices[id])
            raise CdiError(f"unresolvable CDI devices {id}: it is described in {names}")
        (device,) = devices[id]
        all_edits.setdefault(device.path, device.shared)
        all_edits[id] = device.own
    return _merge(all_edits.values())


def _read_dir(directory: Path) -> tuple[dict[str, list[_SpecDevice]], list[str]]:
    """Returns the devices by name, and the errors of invalid files."""
    by_id: dict[str, list[_SpecDevice]] = {}
    errors = []
    for path in sorted(directory.glob("*"))[:MAX_FILES]:
        if path.suffix in (".json", ".yaml"):
            try:
                for id, device in _read_file(path).items():
                    by_id.setdefault(id, []).append(device)
            except (CdiError, OSError, ValueError) as error:
                errors.append(f"{path.name}: {error}")
    return by_id, errors


def _read_file(path: Path) -> dict[str, _SpecDevice]:
    documents = load_documents(read_beneath(str(path.parent), path.name, MAX_FILE_BYTES))
    if len(documents) != 1:
        raise CdiError("the file must have one document")
    spec = _require_type(documents[0], dict, "the document")
    kind, shared = _string(spec, "kind", _KIND), _parse_edits(spec)
    _require_type(spec.get("cdiVersion"), str, "cdiVersion")
    by_id: dict[str, _SpecDevice] = {}
    for device in _require_type(spec.get("devices"), list, "devices"):
        id = f"{kind}={_string(_require_type(device, dict, 'a device'), 'name', _NAME)}"
        if id in by_id:
            raise CdiError(f"{id} occurs twice")
        by_id[id] = _SpecDevice(path, shared, _parse_edits(device))
    return by_id


def _parse_edits(holder: Object) -> Object:
    edits = _require_type(holder.get("containerEdits") or {}, dict, "containerEdits")
    for variable in _list(edits, "env", str):
        if "=" not in variable[1:]:
            raise CdiError(f"the variable {variable!r} has no value")
    for node in _list(edits, "deviceNodes", dict):
        _require_type(node.get("path"), str, "deviceNodes.path")
        _require_type(node.get("hostPath") or "", str, "deviceNodes.hostPath")
        _require_type(node.get("permissions") or "", str, "deviceNodes.permissions")
    for mount in _list(edits, "mounts", dict):
        _require_type(mount.get("hostPath"), str, "mounts.hostPath")
        _require_type(mount.get("containerPath"), str, "mounts.containerPath")
        _list(mount, "options", str)
    _list(edits, "additionalGids", int)
    for hook in _list(edits, "hooks", dict):
        _require_type(hook.get("path"), str, "hooks.path")
    return edits


def _merge(all_edits: Iterable[Object]) -> Edits:
    env: dict[str, str] = {}
    mounts: dict[str, Mount] = {}
    devices: dict[str, DeviceNode] = {}
    groups: dict[int, None] = {}
    hooks: dict[str, None] = {}
    for edits in all_edits:
        for field in _UNSUPPORTED:
            if edits.get(field):
                raise CdiError(f"this node does not support {field} of CDI devices")
        env |= dict(variable.split("=", 1) for variable in edits.get("env") or ())
        for mount in edits.get("mounts") or ():
            path = mount["containerPath"]
            mounts[path] = Mount(mount["hostPath"], path, "ro" in (mount.get("options") or ()))
        for node in edits.get("deviceNodes") or ():
            path = node["path"]
            devices[path] = DeviceNode(node.get("hostPath") or path, path, node.get("permissions") or "rwm")
        groups |= dict.fromkeys(edits.get("additionalGids") or ())
        hooks |= dict.fromkeys(hook["path"] for hook in edits.get("hooks") or ())
    return Edits([*env.items()], [*mounts.values()], [*devices.values()], [*groups], [*hooks])


def _require_type(value: Any, kind: type, name: str) -> Any:
    if not isinstance(value, kind):
        raise CdiError(f"{name} is missing or has the wrong type")
    return value


def _list(holder: Mapping[str, Any], field: str, kind: type) -> list[Any]:
    return [_require_type(member, kind, field) for member in _require_type(holder.get(field) or [], list, field)]


def _string(holder: Object, field: str, pattern: re.Pattern[str]) -> str:
    value = _require_type(holder.get(field), str, field)
    if not pattern.fullmatch(value):
        raise CdiError(f"{field} {value!r} is invalid")
    return str(value)
