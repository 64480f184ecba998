"""The dashboard's detail view of one object or component.

{title, about                           its name, and a sentence that says what it is
 text                                   why an object is not ready
 uid                                    an object's UID, which an action sends back
 facts: [[name, string or [link]]]      its status; for an object, its row in `kubectl get -o wide`
 sections: {name: [[cell]] or string}   a cell is a string, or a link {key, text, note} to another object, or {text, level}
 containers: [name]                     those of a pod, the default one first; their logs are streamed separately
 crash: {container, isPrevious}         the run whose log explains a pod's state; null if there is none
 note                                   who would undo the actions
 actions: [{label, command, isDisabled, warning}]}   see actions.py

The names of the sections depend only on the kind, so that their buttons never move.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Any, cast

from apiserver.client import (
    Client,
    Object,
    Objects,
    ResourceName,
    discover,
    is_finished,
    is_mirror,
    path_of,
    resource_name,
    split_key,
)
from apiserver.dashboard.actions import DashboardAction, explain_scaling, find_component_actions, find_object_actions
from apiserver.dashboard.components import COMPONENTS, MEMBER, NODE_COMPONENTS
from apiserver.dashboard.kinds import explain_kind, qualify_kind
from apiserver.dashboard.links import (
    MAX_ROWS,
    Rows,
    build_link,
    build_rows,
    link_owned_by_custom,
    link_owners,
    list_owned_kinds,
    read_owned,
)
from apiserver.dashboard.states import (
    STOPPED,
    Circumstances,
    describe_custom_resource,
    describe_node,
    explain_restart,
    find_pod_state,
    list_last_crashes,
    read_circumstances,
)
from apiserver.dashboard.status import list_component_facts, read_state
from apiserver.dashboard.view_model import WATCHED, find_devices, read_columns
from apiserver.diagnosis.changes import query_server
from apiserver.diagnosis.conventions import explain_by_convention
from apiserver.diagnosis.crashes import Crash, list_crashes
from apiserver.diagnosis.history import fetch_history
from apiserver.diagnosis.known_objects import WORKLOADS, KnownObjects, is_custom, time_of_event
from apiserver.diagnosis.loading import diagnose_object
from apiserver.diagnosis.readiness import NOT_READY
from apiserver.diagnosis.verdicts import Problem, Severity, name_of
from apiserver.errors import ServerUnreachableError, StatusError, ignoring, no_such_resource
from apiserver.objects import api
from apiserver.objects.kinds.core.default_container import find_default_container
from apiserver.objects.kinds.core.pod_row import pod_status
from apiserver.objects.meta import encode_yaml, format_local_time, parse_time
from apiserver.objects.semantics.services import SERVICE_NAME, is_endpoint_ready
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched
from kvcluster.support.wording import and_more

HIDDEN = ("Name", "Age", "Node", "Node Selector", "Selector", "Readiness Gates", "Nominated Node")
"""The `kubectl get` columns that the detail view omits, because they add no information or become a link."""
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
"""The Accept header for an object's row. An aggregated API may serve no Table, and then responds with the object."""
EVICTION = "Its pods are evicted about six minutes after its last heartbeat, unless they tolerate that for longer."
"""A node is not Ready after 50 s, and a pod tolerates that for 300 s by default."""
EMPTY = ("", "<none>", "<unset>", "<unknown>")


async def describe(client: Client, key: str, namespace: str | None = None) -> dict[str, Any]:
    """Returns the details for an object's key (kinds.py), or for a component's name. Raises StatusError.

    `namespace` is the only one that the dashboard shows; None means all.
    """
    kind, _, rest = key.partition("/")
    empty = {"text": "", "uid": "", "facts": [], "sections": {}, "containers": [], "actions": []}
    if rest and kind not in NODE_COMPONENTS:
        return empty | {"about": explain_kind(kind)} | await _describe_object(client, kind, rest, namespace)
    title, about = COMPONENTS.get(kind, (key, MEMBER))
    store = await query_server(client, "/kvcluster/members")
    state = await read_state(client, store, key)
    return empty | {
        "title": f"{title} of {rest}" if rest else title,
        "about": about,
        "facts": list_component_facts(store, key, state),
        "actions": _encode_actions(find_component_actions(client, store, key, state)),
    }


def _encode_actions(actions: Iterable[DashboardAction]) -> list[dict[str, Any]]:
    return [
        {"label": label, "command": command, "isDisabled": is_disabled, "warning": warning}
        for label, command, _, is_disabled, warning in actions
    ]


async def _find_resource(client: Client, kind: str) -> tuple[ResourceName, bool]:
    """Returns the resource of a key's KIND, and whether it is namespaced."""
    if kind in WATCHED:
        return resource_name(WATCHED[kind]), kind != "Node"
    for resource in (await discover(client)).resources:
        if qualify_kind(resource.kind, resource.api_version) == kind and "list" in resource.verbs:
            return resource.name, resource.namespaced
    raise no_such_resource()


async def _describe_object(client: Client, kind: str, key: str, shown_namespace: str | None) -> dict[str, Any]:
    resource, is_namespaced = await _find_resource(client, kind)
    key_namespace, name = split_key(key)
    namespace = key_namespace if is_namespaced else None
    plain_kind = kind.partition(".")[0]
    title = name_of({"metadata": {"name": name, "namespace": namespace or "default"}}, plain_kind)
    obj = None
    with ignoring("NotFound"):
        obj = await client.get(resource, name, namespace)
    if obj is None:
        return {"title": title, "text": "It no longer exists."}

    circumstances = read_circumstances(await query_server(client, "/kvcluster/members"), unpatched.time())
    if kind in WORKLOADS:
        circumstances = circumstances._replace(nodes=await _list_nodes(client, kind, obj))
    crash = _find_telling_crash(obj, circumstances) if kind == "Pod" else None
    pods = [obj] if kind == "Pod" else []
    problems: list[Problem] = []

    async def read_history() -> str:
        return str(await fetch_history(client, resource, name, namespace))

    async def read_rows(owned_kind: str) -> Rows:
        owned = await read_owned(client, kind, obj, owned_kind, shown_namespace)
        if owned_kind == "Pod" and kind in WORKLOADS:
            pods.extend(owned)
        return build_rows(owned_kind, owned, circumstances)

    async def diagnose() -> str:
        if stop := explain_stopped_node(kind, obj, circumstances):
            return f"{stop} {EVICTION}"
        problems.extend((await diagnose_object(client, plain_kind, obj)).problems)
        if "Pods" in sections:
            await asyncio.wait([sections["Pods"]])
        lines = (
            []
            if any(each.obstacle.crash for each in problems)
            else await _explain_restarts(client, pods, circumstances)
        )
        return "\n".join(lines + [_format_problem(problem) for problem in problems])

    readers: dict[str, Awaitable[Rows | str]] = {"Events": _read_events(client, kind, obj)}
    for owned_kind in list_owned_kinds(kind):
        readers[f"{owned_kind}s"] = read_rows(owned_kind)
    readers["Who changed what"] = read_history()
    async with Nursery(expected=(StatusError, ServerUnreachableError)) as nursery:
        sections = {section: nursery.start(_or_denial(reader), section) for section, reader in readers.items()}
        actions = nursery.start(find_object_actions(client, kind, obj), "actions of an object")
        note = nursery.start(explain_scaling(client, kind, obj), "scalers of an object")
        text = await _or_denial(diagnose())
        facts = await _read_facts(client, kind, resource, obj, circumstances, problems)
    return {
        "title": title,
        "text": text,
        "uid": obj["metadata"].get("uid", ""),
        "facts": facts,
        "sections": {
            **{section: task.result() for section, task in sections.items()},
            "Conditions": _list_conditions(obj),
            "YAML": _format_yaml(kind, obj),
        },
        "containers": _list_containers(obj) if kind == "Pod" else [],
        "crash": crash and {"container": crash.container, "isPrevious": crash.is_previous},
        "note": note.result(),
        "actions": _encode_actions(actions.result()),
    }


async def _list_nodes(client: Client, kind: str, workload: Object) -> set[str] | None:
    """Returns the names of the nodes that may have a workload's pods; None if this user may not list them."""
    selector = f"metadata.name={workload['spec'].get('nodeName', '')}" if kind == "Pod" else ""
    with ignoring("Forbidden"):
        nodes, _ = await client.list_all("nodes", field_selector=selector, metadata_only=True)
        return {node["metadata"]["name"] for node in nodes}
    return None


async def _explain_restarts(client: Client, pods: Objects, circumstances: Circumstances) -> list[str]:
    """Returns a line about the first pod that is between two crashes, with the reason that its problem row has."""
    for pod in pods:
        if crash := find_pod_state(pod, pod_status(pod), circumstances).crash:
            events: Objects = []
            with ignoring("Forbidden"):
                events = await _list_events(client, "Pod", pod)
            obstacle = explain_restart(pod, crash, KnownObjects({"Event": events}).warnings(pod))
            return [f'Container "{crash.container}" of {name_of(pod, "Pod")} was {obstacle}']
    return []


def _format_problem(problem: Problem) -> str:
    if problem.message.startswith(NOT_READY):
        return problem.message.replace(NOT_READY, "Not ready", 1)
    return f"{problem.label.capitalize() or 'Not ready: '}{problem.message}"


def explain_stopped_node(kind: str, obj: Object, circumstances: Circumstances) -> str:
    """Says that a node, or the node of an unfinished pod, is stopped; "" if it is not."""
    if kind == "Node":
        node = obj["metadata"]["name"]
    elif kind == "Pod" and not is_finished(obj) and not is_mirror(obj):
        node = obj["spec"].get("nodeName", "")
    else:
        return ""
    verb = circumstances.stopped.get(node)
    return f"node/{node} was {STOPPED[verb]}, so its kubelet reports nothing and serves no logs." if verb else ""


def _find_telling_crash(pod: Object, circumstances: Circumstances) -> Crash | None:
    """Returns the crash that explains a pod's state, whether its container waits or runs again."""
    unready = list_crashes(cast(api.Pod, pod))
    return unready[0] if unready else find_pod_state(pod, pod_status(pod), circumstances).crash


def _describe_crash(crash: Crash) -> str:
    finished = crash.terminated.get("finishedAt")
    time = f" at {format_local_time(parse_time(finished))[11:19]}" if finished else ""
    return f'{crash.ending} in container "{crash.container}"{time}'


async def _or_denial(reading: Awaitable[Any]) -> Any:
    """Returns the result, or why this user may not read it. The rest of the view is still of use."""
    try:
        return await reading
    except StatusError as error:
        if error.code != 403:
            raise
        return f"Unknown: {error.message}"


def _list_conditions(obj: Object) -> Rows:
    """The status of a custom resource may have any shape."""
    status = obj.get("status")
    conditions = status.get("conditions") if isinstance(status, dict) else None
    return [
        [
            str(condition.get("type", "")),
            str(condition.get("status", "")),
            ": ".join(str(condition[field]) for field in ("reason", "message") if condition.get(field)),
        ]
        for condition in (conditions if isinstance(conditions, list) else ())
        if isinstance(condition, dict)
    ]


def _format_yaml(kind: str, obj: Object) -> str:
    """Hides a Secret's values, because the dashboard may be on a projector. `kubectl apply` copies them to an annotation."""
    metadata = {field: value for field, value in obj["metadata"].items() if field != "managedFields"}
    shown = {**obj, "metadata": metadata}
    if kind == "Secret":
        for parent, field in ((shown, "data"), (metadata, "annotations")):
            if parent.get(field):
                parent[field] = dict.fromkeys(parent[field], "(hidden)")
    return encode_yaml(shown).decode()


def _list_containers(pod: Object) -> list[str]:
    fields = ("containers", "initContainers", "ephemeralContainers")
    names = [container["name"] for field in fields for container in pod["spec"].get(field) or ()]
    return list(dict.fromkeys([find_default_container(pod), *names]))


async def _read_server_columns(client: Client, resource: ResourceName, obj: Object) -> dict[str, Any]:
    """Returns an object's row in the server's Table, by column name."""
    table: Object = {}
    with ignoring("NotFound", "NotAcceptable"):
        table = await client.raw(
            path_of(resource, obj["metadata"].get("namespace"), obj["metadata"]["name"]), accept=TABLE
        )
    if table.get("kind") != "Table" or not table.get("rows"):
        return {}
    row = zip(table["columnDefinitions"], table["rows"][0]["cells"], strict=False)
    return {column["name"]: cell for column, cell in row if cell is not None}


async def _read_facts(
    client: Client,
    kind: str,
    resource: ResourceName,
    obj: Object,
    circumstances: Circumstances,
    problems: list[Problem],
) -> Rows:
    metadata = obj["metadata"]
    if kind in WATCHED:
        columns = read_columns(kind, obj, circumstances.now_s)
    else:
        columns = await _read_server_columns(client, resource, obj)
    storage = _link_storage(kind, obj)
    if kind == "Pod":
        columns["Status"] = find_pod_state(obj, pod_status(obj), circumstances).text
        columns["Last crash"] = "\n".join(map(_describe_crash, list_last_crashes(obj)))
        if explain_stopped_node(kind, obj, circumstances):
            del columns["Ready"]  # nobody updates it
    elif kind == "Node":
        columns["Status"], _ = describe_node(obj, circumstances)
    elif is_custom(obj):
        obstacle = next((each.obstacle for each in problems if each.severity is Severity.PROBLEM), None)
        columns["Status"], _ = describe_custom_resource(obj, obstacle)
    elif obj["kind"] == "CustomResourceDefinition":  # its Table has no status
        obstacle = explain_by_convention(obj, is_custom=False)
        columns["Status"] = obstacle.summary if obstacle else "Established" if _list_conditions(obj) else "no status"
    facts: Rows = [["Namespace", metadata.get("namespace", "")]]
    facts += [[name, storage.get(name) or str(cell)] for name, cell in columns.items() if name not in HIDDEN]
    facts.append(["Owner", link_owners(obj)])
    if kind == "Pod":
        node = obj["spec"].get("nodeName")
        facts.append(["Node", [build_link(f"Node/{node}", node)] if node else []])
        facts.append(["Devices", ", ".join(find_devices(obj))])
    elif kind == "Node":
        links = [build_link(f"{part}/{metadata['name']}", COMPONENTS[part][0]) for part in NODE_COMPONENTS]
        facts.append(["Components", links])
    elif kind == "Service":
        facts.append(["Pods", await _or_denial(_link_endpoints(client, obj)) or "none"])
    elif is_custom(obj):
        facts.append(["Workloads and Services", await link_owned_by_custom(client, obj)])
    return [[name, value] for name, value in facts if value and value not in EMPTY]


def _link_storage(kind: str, obj: Object) -> dict[str, list[dict[str, str]]]:
    """Returns the links between a claim and its volume, by the name of the column that they replace."""
    if kind == "PersistentVolumeClaim" and (volume := obj["spec"].get("volumeName")):
        return {"Volume": [build_link(f"PersistentVolume/{volume}", volume)]}
    if kind == "PersistentVolume" and (claim := obj["spec"].get("claimRef")):
        key = f"{claim.get('namespace', '')}/{claim.get('name', '')}"
        return {"Claim": [build_link(f"PersistentVolumeClaim/{key}", key)]}
    return {}


async def _link_endpoints(client: Client, service: Object) -> list[dict[str, str]]:
    """Returns links to the pods of a Service, with those that are not ready first."""
    namespace, label = service["metadata"]["namespace"], f"{SERVICE_NAME}={service['metadata']['name']}"
    slices, _ = await client.list_all(WATCHED["EndpointSlice"], namespace, label_selector=label)
    endpoints = [
        endpoint
        for slice in slices
        for endpoint in slice.get("endpoints") or ()
        if (endpoint.get("targetRef") or {}).get("kind") == "Pod"
    ]
    links = []
    for endpoint in sorted(endpoints, key=is_endpoint_ready)[:MAX_ROWS]:
        target, note = endpoint["targetRef"], f"at {endpoint['addresses'][0]}"
        if not is_endpoint_ready(endpoint):
            note += ", receives no traffic: it is not ready"
        links.append(build_link(f"Pod/{target.get('namespace', namespace)}/{target['name']}", target["name"], note))
    if len(endpoints) > MAX_ROWS:
        links.append(build_link("", "", and_more(len(endpoints) - MAX_ROWS)))
    return links


async def _list_events(client: Client, kind: str, obj: Object) -> Objects:
    metadata = obj["metadata"]
    selectors = [f"involvedObject.uid={metadata.get('uid', '')}"]
    if kind == "Node":  # controllers write the node's UID into this field, and kubelets write its name
        selectors.append(f"involvedObject.kind=Node,involvedObject.uid={metadata['name']}")
    events = []
    for selector in selectors:
        events += (await client.list_all("events", metadata.get("namespace"), field_selector=selector))[0]
    return events


async def _read_events(client: Client, kind: str, obj: Object) -> Rows:
    events = await _list_events(client, kind, obj)
    return [
        [
            format_local_time(parse_time(f"{time_of_event(event)}Z"))[11:19],
            _label_event(event),
            _describe_event(event),
        ]
        for event in sorted(events, key=time_of_event)
    ]


def _label_event(event: Object) -> str | dict[str, str]:
    reason: str = event.get("reason", "")
    return {"text": reason, "level": "warning"} if event.get("type") == "Warning" else reason


def _describe_event(event: Object) -> str:
    count = (event.get("series") or {}).get("count") or event.get("count") or 1
    return event.get("message", "") + (f" ({count} times)" if count > 1 else "")
