"""The links of the detail view: from an object to its owners, and to the objects that it owns."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from apiserver.client import Client, Object, Objects, key_of
from apiserver.dashboard.kinds import qualify_kind
from apiserver.dashboard.states import Circumstances, find_pod_state
from apiserver.dashboard.view_model import INTERMEDIATE, WATCHED, read_columns
from apiserver.diagnosis.known_objects import WORKLOADS
from apiserver.diagnosis.verdicts import name_of
from apiserver.errors import ignoring
from apiserver.objects.kinds.core.pod_row import pod_status
from kvcluster.support.wording import and_more

MAX_ROWS = 500
"""Further objects of a section are only counted. The search finds them."""

Rows = list[list[Any]]


def build_link(key: str, text: str, note: str = "") -> dict[str, str]:
    return {"key": key, "text": text, "note": note}


def link_owners(obj: Object) -> list[dict[str, str]]:
    """An owner's key has the object's namespace. details.py ignores the namespace if the owner is cluster-scoped."""
    metadata = obj["metadata"]
    prefix = f"{metadata['namespace']}/" if metadata.get("namespace") else ""
    return [
        build_link(
            f"{qualify_kind(owner['kind'], owner['apiVersion'])}/{prefix}{owner['name']}",
            f"{owner['kind'].lower()}/{owner['name']}",
        )
        for owner in metadata.get("ownerReferences") or ()
    ]


def list_owned_kinds(kind: str) -> list[str]:
    """Returns the kinds that get a section of their own in the details of this kind."""
    if kind in INTERMEDIATE:
        return [INTERMEDIATE[kind], "Pod"]
    return ["Pod"] if kind == "Node" or (kind in WORKLOADS and kind != "Pod") else []


async def read_owned(client: Client, kind: str, obj: Object, owned_kind: str, namespace: str | None) -> Objects:
    """Returns the objects of one of `list_owned_kinds`. A node's pods are those in `namespace`, unless that is None."""
    metadata = obj["metadata"]
    if kind == "Node":
        owned, _ = await client.list_all("pods", namespace, field_selector=f"spec.nodeName={metadata['name']}")
    else:
        uids = {metadata["uid"]}
        if kind in INTERMEDIATE and owned_kind == "Pod":
            uids = {each["metadata"]["uid"] for each in await _list_owned(client, INTERMEDIATE[kind], obj, uids)}
        owned = await _list_owned(client, owned_kind, obj, uids)
    return owned


def build_rows(kind: str, owned: Objects, circumstances: Circumstances) -> Rows:
    """Returns the section for a result of `read_owned`."""
    rows = [_build_row(kind, each, circumstances) for each in owned[:MAX_ROWS]]
    return [*rows, [and_more(len(owned) - MAX_ROWS), ""]] if len(owned) > MAX_ROWS else rows


async def link_owned_by_custom(client: Client, obj: Object) -> list[dict[str, str]]:
    """Returns links to the workloads and Services that a custom resource owns, as far as this user may list them."""
    links = []
    for kind in (*WORKLOADS, "Service"):
        with ignoring("Forbidden"):
            owned = await _list_owned(client, kind, obj, {obj["metadata"]["uid"]})
            links += [build_link(f"{kind}/{key_of(each)}", name_of(each, kind)) for each in owned]
    return links


async def _list_owned(client: Client, kind: str, root: Object, uids: Collection[str]) -> Objects:
    """Lists the objects that one of `uids` owns. `root` is the object whose details are shown."""
    # The label selector only spares the server a list of the whole namespace. That of a custom kind may mean anything.
    selector = root["spec"].get("selector") if root["apiVersion"] in ("apps/v1", "batch/v1") else None
    labels = ",".join(f"{name}={value}" for name, value in ((selector or {}).get("matchLabels") or {}).items())
    candidates, _ = await client.list_all(
        WATCHED[kind], root["metadata"].get("namespace"), label_selector=labels or None
    )
    return [
        each
        for each in candidates
        if any(owner["uid"] in uids for owner in each["metadata"].get("ownerReferences") or ())
    ]


def _build_row(kind: str, obj: Object, circumstances: Circumstances) -> list[Any]:
    link = build_link(f"{kind}/{key_of(obj)}", name_of(obj, kind).partition("/")[2])
    if kind == "Pod":
        return [link, find_pod_state(obj, pod_status(obj), circumstances).text]
    columns = read_columns(kind, obj)
    return [link, columns["Status"] if kind == "Job" else f"{columns['Ready']}/{columns['Desired']} ready"]
