"""Builds the changes that the probes send: one or two for each field of a type, and some that a schema does not suggest."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.client import Object
from apiserver.objects.meta import Type

Changes = dict[str, Object]
"""{name: a JSON merge patch}. A name is the path of the field. It ends with ":invalid" or ":removed" for such values."""

_TIME = "2040-01-01T00:00:00Z"
_VALID: dict[str, Any] = {
    "string": "a", "bytes": "YQ==", "int32": 2, "int64": 2, "double": 2, "boolean": True, "quantity": "2", "time": _TIME,
    "microtime": "2040-01-01T00:00:00.000000Z", "int-or-string": 2, "raw": {"a": "b"},
}  # fmt: skip
_INVALID: dict[str, Any] = {"string": "/!", "int32": -1, "int64": -1, "quantity": "-1"}
_VALID_BY_NAME: dict[str, Any] = {
    "status": "True", "ip": "10.0.0.1", "podIP": "10.0.0.1", "hostIP": "10.0.0.1", "protocol": "TCP", "ipMode": "VIP",
    "apiVersion": "v1", "finalizers": ["example.com/new"],
}  # fmt: skip
_MAX_DEPTH = {"metadata": 1, "spec": 1, "status": 4}
"""How many levels of fields get a change of their own."""
_NOT_PROBED = ("metadata.managedFields", "metadata.resourceVersion", "metadata.selfLink")
"""The tests of server-side apply and of conflicts cover the first two. Kubernetes clears selfLink, but not in a dry run."""

_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io"
_POD_ANNOTATIONS = {
    "mirror": ("kubernetes.io/config.mirror", "new", ""),
    "appArmor": (f"{_APP_ARMOR}/c", "unconfined", "/!"),
    "appArmorOfUnknown": (f"{_APP_ARMOR}/unknown", "unconfined", "/!"),
    "seccomp": ("seccomp.security.alpha.kubernetes.io/pod", "runtime/default", "/!"),
    "containerSeccomp": ("container.seccomp.security.alpha.kubernetes.io/c", "localhost/a", "localhost/../a"),
    "deletionCost": ("controller.kubernetes.io/pod-deletion-cost", "-2", "+2"),
    "tolerations": ("scheduler.alpha.kubernetes.io/tolerations", '[{"key": "a"}]', '[{"key": "/!"}]'),
}
"""{name: (key, a valid value, an invalid one)}"""


def changes_of(schema: Type, obj: Object) -> Changes:
    """The changes of an object with this schema."""
    changes: Changes = {}
    for section, depth in _MAX_DEPTH.items():
        if section in schema.fields:
            changes |= {
                name: {section: value} for name, value in _variants(schema.fields[section].type, section, depth)
            }
            changes |= {f"{section}.{field}:removed": {section: {field: None}} for field in obj.get(section) or ()}
    changes |= _BY_KIND.get(obj["kind"], {})
    return {name: patch for name, patch in changes.items() if not name.startswith(_NOT_PROBED)}


def _variants(type_: Type, path: str, depth: int) -> Iterator[tuple[str, Any]]:
    """(name of a change, value of this type). Lists and maps get one item, structs also their required fields."""
    name = path.rpartition(".")[2]
    if type_.kind == "struct" and depth:
        required = _valid(type_) if "." in path else {}
        for field in type_.fields.values():
            for change, value in _variants(field.type, f"{path}.{field.name}", depth - 1):
                yield change, {**required, field.name: value}
    elif type_.item is not None and type_.kind != "struct" and name not in _VALID_BY_NAME:
        for change, item in _variants(type_.item, path, depth):
            yield change, [item] if type_.kind == "list" else {"cpu": item}
    else:
        yield path, _valid(type_, name)
        if type_.kind in _INVALID:
            yield f"{path}:invalid", _INVALID[type_.kind]


def _valid(type_: Type, name: str = "") -> Any:
    """A small value of this type. The rules of its kind may still reject it."""
    if type_.kind == "struct":
        return {field: _valid(type_.fields[field].type, field) for field in sorted(type_.required)}
    if name in _VALID_BY_NAME:
        return _VALID_BY_NAME[name]
    if type_.item is not None:
        return [_valid(type_.item)] if type_.kind == "list" else {"cpu": _valid(type_.item)}
    return _VALID[type_.kind]


def _pod_changes() -> Changes:
    changes: Changes = {}
    for name, (key, *values) in _POD_ANNOTATIONS.items():
        for suffix, value in zip(("", ":invalid", ":removed"), (*values, None), strict=True):
            changes[f"metadata.annotations.{name}{suffix}"] = {"metadata": {"annotations": {key: value}}}
    container = {"name": "c", "image": "nginx", "resources": {"requests": {"cpu": "2"}}}
    for field, value in (("image", "other"), ("command", ["sh"]), ("resources", {"requests": {"cpu": "3"}})):
        changes[f"spec.containers.{field}"] = {"spec": {"containers": [{**container, field: value}]}}
    changes["spec.ephemeralContainers.image"] = {"spec": {"ephemeralContainers": [{"name": "e", "image": "nginx"}]}}
    for field, name in (("containerStatuses", "c"), ("initContainerStatuses", "i")):
        changes[f"status.{field}.restarted"] = {"status": {field: [{"name": name, "state": {"running": {}}}]}}
    changes["status.qosClass.other"] = {"status": {"qosClass": "Guaranteed"}}
    for field in ("podIPs", "hostIPs"):
        for name, second in (("dualStack", "fd00::1"), ("sameFamily", "10.0.0.2")):
            addresses = [{"ip": "10.0.0.1"}, {"ip": second}]
            changes[f"status.{field}.{name}"] = {"status": {field[:-1]: "10.0.0.1", field: addresses}}
    return changes


def _conditions(*types: str) -> Changes:
    return {
        f"status.conditions.{name}": {"status": {"conditions": [{"type": name, "status": "True"}]}} for name in types
    }


_BY_KIND: dict[str, Changes] = {
    "Pod": _pod_changes(),
    "CertificateSigningRequest": _conditions("Approved", "Denied", "Failed"),
    "Namespace": {"status.phase.Terminating": {"status": {"phase": "Terminating"}}},
}
