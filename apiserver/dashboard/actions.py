"""The dashboard's actions on objects and components. Each action shows its equivalent command."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import NamedTuple

from apiserver.client import Client, Object, split_key
from apiserver.dashboard.components import COMPONENTS
from apiserver.dashboard.view_model import WATCHED
from apiserver.diagnosis.changes import query_server
from apiserver.diagnosis.verdicts import name_of
from apiserver.errors import bad_request, ignoring
from apiserver.objects.meta import decode_json, encode

CLOCK = "clock"
"""The key of the virtual clock, which users can advance in some test clusters."""
VERBS = {"Kill": "kill", "Pause": "pause", "Start": "start"}
STOPPABLE = ("scheduler", "controllers")


class DashboardAction(NamedTuple):
    """A button in the detail view. `is_irreversible` marks an action that cannot be undone."""

    label: str
    command: str
    run: Callable[[], Awaitable[object]]
    is_irreversible: bool = False


async def run_action(client: Client, key: str, label: str) -> str:
    """Runs an action, and returns its equivalent command. Raises StatusError."""
    for action in await find_actions(client, key):
        if action.label == label:
            await action.run()
            return action.command
    raise bad_request(f"{key}: there is no action {label!r} now")


async def find_actions(client: Client, key: str) -> list[DashboardAction]:
    if key == CLOCK:
        return [DashboardAction("Clock + 1 min", "kube.advance(minutes=1)", partial(_advance, client, 60))]
    kind, _, rest = key.partition("/")
    if kind not in WATCHED:
        is_component = kind in COMPONENTS and kind not in STOPPABLE
        return [] if is_component else await _find_fault_actions(client, key)
    namespace, name = split_key(rest)
    with ignoring("NotFound"):
        obj = await client.get(WATCHED[kind], name, namespace or None)
        return [
            *(await _find_fault_actions(client, name) if kind == "Node" else ()),
            *_find_object_actions(client, kind, obj),
        ]
    return []


async def _advance(client: Client, seconds: int) -> None:
    body = encode({"seconds": seconds})
    response = await client.transport.request("POST", "/kvcluster/advance", body=body)
    if response.status != 200:
        raise bad_request(decode_json(response.body).obj["message"])


async def _find_fault_actions(client: Client, name: str) -> list[DashboardAction]:
    """Returns the fault injection actions for a component, if the cluster has a control API."""
    if not (await query_server(client, "/kvcluster/members")).get("canChange"):
        return []
    return [
        DashboardAction(
            label, f"apiserver {verb} {name}", partial(client.raw, f"/kvcluster/{name}/{verb}", method="POST")
        )
        for label, verb in VERBS.items()
    ]


def _find_object_actions(client: Client, kind: str, obj: Object) -> Iterator[DashboardAction]:
    metadata, resource = obj["metadata"], WATCHED[kind]
    name, namespace, display_name = metadata["name"], metadata.get("namespace"), name_of(obj, kind)
    patch = partial(client.patch, resource, name, namespace=namespace)
    if kind in ("Deployment", "StatefulSet", "ReplicaSet"):
        for label, replicas in (("One more", obj["spec"]["replicas"] + 1), ("One less", obj["spec"]["replicas"] - 1)):
            if replicas >= 0:
                command = f"kubectl scale {display_name} --replicas {replicas}"
                yield DashboardAction(label, command, partial(patch, {"spec": {"replicas": replicas}}))
    if kind == "Node":
        verb, value = ("uncordon", None) if obj["spec"].get("unschedulable") else ("cordon", True)
        yield DashboardAction(
            verb.capitalize(), f"kubectl {verb} {name}", partial(patch, {"spec": {"unschedulable": value}})
        )
    yield DashboardAction(
        "Delete",
        f"kubectl delete {display_name}",
        partial(client.delete, resource, name, namespace),
        is_irreversible=True,
    )
