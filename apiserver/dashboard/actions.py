"""The dashboard's actions on objects and components. Each action shows its equivalent command.

The list of an object's actions never depends on its state. An action that is impossible now is disabled, so that no
other button takes its place under the pointer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import NamedTuple

from apiserver.client import Client, Object, controller_of, is_deleting, split_key
from apiserver.dashboard.status import STOPPABLE, State, find_member, find_node_state, read_state
from apiserver.dashboard.view_model import WATCHED, find_parent
from apiserver.diagnosis.changes import query_server
from apiserver.diagnosis.known_objects import WORKLOADS
from apiserver.diagnosis.verdicts import name_of
from apiserver.errors import bad_request, ignoring
from apiserver.objects.meta import decode_json, encode, find_field

CLOCK = "clock"
"""The key of the virtual clock, which users can advance in some test clusters."""
POINTLESS_IN = {
    "Kill": (State.KILLED, State.DOWN),
    "Pause": (State.KILLED, State.DOWN, State.PAUSED),
    "Start": (State.RUNNING,),
}
"""The actions that inject faults, each with the states in which it is disabled."""
SCALABLE = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")
DELETABLE = {**WATCHED, "Namespace": "namespaces"}
LOSSES = {
    "PersistentVolumeClaim": "The data on its volume is lost, unless the volume's reclaim policy is Retain.",
    "Namespace": "Every object in it is deleted too. The data of its Secrets, ConfigMaps and volumes is lost.",
    "Node": "Its pods are deleted too, and the data that they keep on the node is lost.",
    "Pod": "The data in its containers and its emptyDir volumes is lost.",
}
"""What a deletion destroys, for the kinds that hold data."""


class DashboardAction(NamedTuple):
    """A button in the detail view. If it has a `warning`, the dashboard shows that and asks before it runs the action."""

    label: str
    command: str
    run: Callable[[], Awaitable[object]]
    is_disabled: bool = False
    warning: str = ""


async def run_action(client: Client, key: str, label: str, uid: str = "") -> str:
    """Runs an action, and returns its equivalent command. Raises StatusError.

    `uid` is that of the object which the user saw. The action does not touch a newer object with the same name.
    """
    kind, _, rest = key.partition("/")
    if key == CLOCK:
        actions = [DashboardAction("Clock + 1 min", "kube.advance(minutes=1)", partial(_advance, client, 60))]
    elif kind in DELETABLE:
        namespace, name = split_key(rest)
        obj = await client.get(DELETABLE[kind], name, None if kind in ("Node", "Namespace") else namespace)
        if uid and uid != obj["metadata"]["uid"]:
            raise bad_request(f"{name_of(obj, kind)} was replaced by a new object with the same name")
        actions = await find_object_actions(client, kind, obj)
    else:
        store = await query_server(client, "/kvcluster/members")
        actions = find_component_actions(client, store, key, await read_state(client, store, key))
    for action in actions:
        if action.label == label and not action.is_disabled:
            await action.run()
            return action.command
    raise bad_request(f"{key}: there is no action {label!r} now")


def find_component_actions(client: Client, store: Object, name: str, state: State) -> list[DashboardAction]:
    """`store` is the response of GET /kvcluster/members."""
    can_be_stopped = name in STOPPABLE or find_member(store, name) is not None
    return list(_find_fault_actions(client, store, name, state)) if can_be_stopped else []


async def find_object_actions(client: Client, kind: str, obj: Object) -> list[DashboardAction]:
    if kind not in DELETABLE:
        return []
    metadata, resource = obj["metadata"], DELETABLE[kind]
    name, namespace, display_name = metadata["name"], metadata.get("namespace"), name_of(obj, kind)
    patch = partial(client.patch, resource, name, namespace=namespace)
    actions = []
    if kind in SCALABLE and not find_parent(kind, obj):
        for label, step in (("One more", 1), ("One less", -1)):
            replicas = obj["spec"]["replicas"] + step
            command = f"kubectl scale {display_name} --replicas {max(replicas, 0)}"
            scale = partial(patch, {"spec": {"replicas": replicas}})
            actions.append(DashboardAction(label, command, scale, is_disabled=replicas < 0))
    if kind == "Node":
        store = await query_server(client, "/kvcluster/members")
        actions += _find_fault_actions(client, store, name, find_node_state(store, obj))
        is_cordoned = bool(obj["spec"].get("unschedulable"))
        for label, cordons in (("Cordon", True), ("Uncordon", False)):
            change = partial(patch, {"spec": {"unschedulable": cordons or None}})
            actions.append(DashboardAction(label, f"kubectl {label.lower()} {name}", change, cordons == is_cordoned))
    # kubectl sends this policy, too. Without it, a Job and a ReplicationController would orphan their pods.
    delete = partial(client.delete, resource, name, namespace, uid=metadata["uid"], propagation_policy="Background")
    command = f"kubectl delete {display_name}"
    warning = f"This cannot be undone. {_describe_loss(kind, obj)}"
    return [*actions, DashboardAction("Delete", command, delete, is_deleting(obj), warning)]


def _describe_loss(kind: str, obj: Object) -> str:
    if kind == "StatefulSet" and find_field(obj, "spec.persistentVolumeClaimRetentionPolicy.whenDeleted") == "Delete":
        return "Its pods and their PersistentVolumeClaims are deleted too, so the data on their volumes is lost."
    if kind in LOSSES:
        return LOSSES[kind]
    return "Its pods are deleted too." if kind in WORKLOADS else "Any objects that it owns are deleted too."


async def explain_scaling(client: Client, kind: str, obj: Object) -> str:
    """Says who else sets the replicas of a workload, and would undo a change; "" if nobody is known to."""
    if kind not in SCALABLE:
        return ""
    if owner := controller_of(obj):
        name = f"{owner['kind'].lower()}/{owner['name']}"
        if find_parent(kind, obj):
            return f"{name} sets the replicas of this ReplicaSet. Scale the Deployment instead."
        return f"{name} manages this {kind}, so its controller may undo a change of the replicas."
    with ignoring("Forbidden", "NotFound"):
        autoscalers, _ = await client.list_all(WATCHED["HorizontalPodAutoscaler"], obj["metadata"]["namespace"])
        for autoscaler in autoscalers:
            target = autoscaler["spec"]["scaleTargetRef"]
            if (target["kind"], target["name"]) == (kind, obj["metadata"]["name"]):
                return f"{name_of(autoscaler, 'HorizontalPodAutoscaler')} sets the replicas, and may undo a change."
    return ""


def _find_fault_actions(client: Client, store: Object, name: str, state: State) -> Iterator[DashboardAction]:
    """Yields the actions that inject faults, if the cluster has a control API."""
    if not store.get("canChange"):
        return
    for label, states in POINTLESS_IN.items():
        verb = label.lower()
        run = partial(client.raw, f"/kvcluster/{name}/{verb}", method="POST")
        yield DashboardAction(label, f"apiserver {verb} {name}", run, is_disabled=state in states)


async def _advance(client: Client, seconds: int) -> None:
    body = encode({"seconds": seconds})
    response = await client.transport.request("POST", "/kvcluster/advance", body=body)
    if response.status != 200:
        raise bad_request(decode_json(response.body).obj["message"])
