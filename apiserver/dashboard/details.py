"""The dashboard's detail view of one object or component.

{title, text                            its name; for a component, also its description
 facts: [[name, value]]                 an object's row in `kubectl get -o wide`, and why it is not ready
 sections: {name: [[cell]] or string}   a cell is a string, or a link {key, text} to another object
 hasLog                                 true for a pod; the log is streamed separately
 actions: [{label, command, isLast}]}   the available actions (actions.py)
"""

from __future__ import annotations

from typing import Any

from apiserver.client import Client, Object, key_of, resource_name, split_key
from apiserver.dashboard.actions import find_actions
from apiserver.dashboard.components import COMPONENTS
from apiserver.dashboard.view_model import WATCHED, find_devices, read_columns
from apiserver.diagnosis.history import fetch_history
from apiserver.diagnosis.known_objects import time_of_event
from apiserver.diagnosis.loading import diagnose_object
from apiserver.errors import ServerUnreachableError, StatusError, ignoring
from apiserver.objects.kinds.core.pod_row import pod_status
from apiserver.objects.meta import encode_yaml, format_local_time, parse_time
from apiserver.objects.placement.services import SERVICE_NAME, is_endpoint_ready
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched

HIDDEN = ("Name", "Age", "Node Selector", "Selector", "Readiness Gates", "Nominated Node")
"""The `kubectl get` columns that the detail view omits, because they add no information."""
EMPTY = ("", "<none>", "<unset>", "<unknown>")


async def describe(client: Client, key: str) -> dict[str, Any]:
    """Returns the details for a key such as "Pod/default/web-0", or for a component's name. Raises StatusError."""
    kind, _, rest = key.partition("/")
    if kind not in WATCHED:
        title, text = COMPONENTS.get(kind, (key, "A member of the store."))
        details = {"title": f"{title} of {rest}" if rest else title, "text": text, "facts": [], "sections": {}}
    else:
        details = await _describe_object(client, kind, rest)
    actions = [
        {"label": action.label, "command": action.command, "isLast": action.is_irreversible}
        for action in await find_actions(client, key)
    ]
    return {**details, "actions": actions}


async def _describe_object(client: Client, kind: str, key: str) -> dict[str, Any]:
    namespace, name = split_key(key)
    title = f"{kind.lower()}/{name}"
    obj = None
    with ignoring("NotFound"):
        obj = await client.get(WATCHED[kind], name, namespace or None)
    if obj is None:
        return {"title": title, "text": "It no longer exists.", "facts": [], "sections": {}}
    async with Nursery(expected=(StatusError, ServerUnreachableError)) as nursery:
        events = nursery.start(_read_events(client, kind, obj), "events of an object")
        history = nursery.start(fetch_history(client, resource_name(WATCHED[kind]), name, namespace or None), "history")
        extra_facts = nursery.start(_read_extra_facts(client, kind, obj), "facts of an object")
        diagnosis = await diagnose_object(client, kind, obj)
        pods = await _read_pods(client, name) if kind == "Node" else []
    columns = {name: cell for name, cell in read_columns(kind, obj, unpatched.time()).items() if name not in HIDDEN}
    facts = [[name, str(cell)] for name, cell in columns.items() if cell not in EMPTY]
    conditions = [
        [
            condition["type"],
            condition["status"],
            ": ".join(filter(None, (condition.get("reason"), condition.get("message")))),
        ]
        for condition in (obj.get("status") or {}).get("conditions") or ()
    ]
    metadata = {field: value for field, value in obj["metadata"].items() if field != "managedFields"}
    return {
        "title": title,
        "text": "\n".join(
            f"{problem.label.capitalize() or 'Not ready: '}{problem.message}" for problem in diagnosis.problems
        ),
        "facts": facts + extra_facts.result(),
        "sections": {
            "Events": events.result(),
            **({"Pods": pods} if pods else {}),
            "Who changed what": str(history.result()),
            **({"Conditions": conditions} if conditions else {}),
            "YAML": encode_yaml({**obj, "metadata": metadata}).decode(),
        },
        "hasLog": kind == "Pod",
    }


async def _read_extra_facts(client: Client, kind: str, obj: Object) -> list[list[str]]:
    """Returns the extra facts for a kind: the devices of a pod, or the pods of a Service."""
    if kind == "Pod":
        devices = find_devices(obj)
        return [["Devices", ", ".join(devices)]] if devices else []
    if kind != "Service":
        return []
    metadata = obj["metadata"]
    label = f"{SERVICE_NAME}={metadata['name']}"
    slices, _ = await client.list_all(WATCHED["EndpointSlice"], metadata["namespace"], label_selector=label)
    endpoints = [endpoint for slice in slices for endpoint in slice.get("endpoints") or () if endpoint.get("targetRef")]
    return [["Pods", "\n".join(map(_describe_endpoint, endpoints)) or "none"]]


def _describe_endpoint(endpoint: Object) -> str:
    address = f"{endpoint['targetRef']['name']} at {endpoint['addresses'][0]}"
    return address if is_endpoint_ready(endpoint) else f"{address}, receives no traffic: it is not ready"


async def _read_pods(client: Client, node: str) -> list[list[Any]]:
    """Returns the pods on a node. The diagram of a large cluster does not show individual pods."""
    pods, _ = await client.list_all("pods", field_selector=f"spec.nodeName={node}")
    return [[{"key": f"Pod/{key_of(pod)}", "text": pod["metadata"]["name"]}, pod_status(pod)] for pod in pods]


async def _read_events(client: Client, kind: str, obj: Object) -> list[list[str]]:
    metadata = obj["metadata"]
    uid = metadata["name"] if kind == "Node" else metadata["uid"]  # kubelets put the node's name in this field
    events, _ = await client.list_all("events", metadata.get("namespace"), field_selector=f"involvedObject.uid={uid}")
    return [
        [
            format_local_time(parse_time(f"{time_of_event(event)}Z"))[11:19],
            event.get("reason", ""),
            _describe_event(event),
        ]
        for event in sorted(events, key=time_of_event)
    ]


def _describe_event(event: Object) -> str:
    count = (event.get("series") or {}).get("count") or event.get("count") or 1
    return event.get("message", "") + (f" ({count} times)" if count > 1 else "")
