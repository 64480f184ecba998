"""Attributes changes to their authors, and derives the authors' display names.

    kube-apiserver · kube-scheduler · cloud-controller-manager · kube-proxy · etcd client
    kubelet node-1
    ReplicaSet controller, and so on: each controller of kube-controller-manager
    kubectl and every other client, by its field manager or user agent; with access control also the user or the
    service account: kubectl (ada), backup (shop/backup)

Our API server records the authors of recent writes (server/registry/writers.py), and serves them to administrators
(records.py). Other servers only have metadata.managedFields: the last manager of each field, with a time in whole
seconds. That does not show who deleted an object or removed a field.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from apiserver.client import AnyObject, controller_of
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.objects import api

API_SERVER, ETCD_CLIENT = "kube-apiserver", "etcd client"
CONTROLLERS = "kube-controller-manager"
UNNAMED = "unnamed client"
"""The display name of a client that sends no User-Agent."""
CONTROLLER_NAMES = {
    "node-lifecycle-controller": "Node controller",
    "ttl-after-finished-controller": "TTL controller",
    "horizontal-pod-autoscaler-controller": "HorizontalPodAutoscaler controller",
    "root-ca-certificate-publisher-controller": "Root CA controller",
}
"""The controllers whose display names cannot be derived from their names in --controllers."""
ADMIN = "kubernetes-admin"
"""The user in the kubeconfig of a new cluster. It identifies no particular person."""
_ACCOUNT = "system:serviceaccount:"


def author_name(manager: str, kind: str, obj: KubeObject, *, user: str = "", user_agent: str = "") -> str:
    """Returns the display name for the writer of `obj`. `manager` is its field manager, or "" if it set none."""
    manager = manager or user_agent.partition("/")[0]
    if not manager:
        return UNNAMED if user else API_SERVER
    if manager == "kubelet":
        return f"{manager} {_node_of(kind, obj)}".rstrip()
    if manager == CONTROLLERS:
        return _controller_name(user_agent) or _guess_controller(kind, obj)
    if manager.startswith("kubectl-"):  # such as kubectl-create
        manager = "kubectl"
    if user.startswith(_ACCOUNT):
        return f"{manager} ({user.removeprefix(_ACCOUNT).replace(':', '/')})"
    return manager if not user or user == ADMIN or user.startswith("system:") else f"{manager} ({user})"


def _node_of(kind: str, obj: AnyObject) -> str:
    """Returns the node whose kubelet wrote an object; "" if unknown."""
    if kind in ("Node", "CSINode", "Lease"):
        return str(obj["metadata"]["name"])
    return str((obj.get("spec") or {}).get("nodeName") or (obj.get("source") or {}).get("host") or "")


@cache
def _controller_name(user_agent: str) -> str:
    """Returns the controller that a user agent such as kube-controller-manager/…/replicaset-controller names, or ""."""
    from apiserver.objects.kinds.builtin import catalog  # noqa: PLC0415 - it loads every kind

    name = user_agent.rpartition("/")[2].rpartition(":")[2]
    if not name.endswith("-controller"):
        return ""
    kinds = {resource.kind.lower(): resource.kind for resource in catalog.resources()}
    first, *rest = name.split("-")
    return CONTROLLER_NAMES.get(name) or " ".join([kinds.get(first, first.capitalize()), *rest])


def _guess_controller(kind: str, obj: KubeObject) -> str:
    """Guesses the controller from the kind of the object's owner, unless that is a Pod, or else from its own kind."""
    owner = controller_of(obj)
    return f"{owner['kind'] if owner and owner['kind'] != 'Pod' else kind} controller"


def find_author(obj: KubeObject, path: str) -> api.ManagedFieldsEntry:
    """Returns the managedFields entry that wrote a field such as "spec.replicas"; {} if there is none.

    The entry that owns the longest prefix of the path wins, and ties go to the newest entry. An empty path selects the
    newest entry of all.
    """
    best: tuple[int, str, api.ManagedFieldsEntry] = (0, "", {})
    segments = path.split(".") if path else []
    for entry in obj["metadata"].get("managedFields") or ():
        length, fields = 0, entry.get("fieldsV1") or {}
        for segment in segments:
            if f"f:{segment}" not in fields:
                break
            length, fields = length + 1, fields[f"f:{segment}"]
        if (length or not segments) and (length, entry.get("time", "")) >= best[:2]:
            best = length, entry.get("time", ""), entry
    return best[2]


def select_fields(value: Any, fields: Mapping[str, Any]) -> Any:
    """Extracts the fields that an entry's fieldsV1 names. List items are selected by key, not by index."""
    if not any(step != "." for step in fields):
        return value
    if isinstance(value, dict):
        return {
            step[2:]: select_fields(value[step[2:]], children) for step, children in fields.items() if step[2:] in value
        }
    return list(_select_items(value, fields)) if isinstance(value, list) else value


def _select_items(items: list[Any], fields: Mapping[str, Any]) -> Iterator[Any]:
    for step, children in fields.items():
        if step.startswith("v:"):
            yield json.loads(step[2:])
        elif step.startswith("k:"):
            keys = json.loads(step[2:])
            for item in items:
                if isinstance(item, dict) and keys.items() <= item.items():
                    yield {**keys, **select_fields(item, children)}
