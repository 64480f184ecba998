"""Probes the API server's support for request options. Each option has a probe that returns a bool."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from tests.compatibility.probes import JSON, NO, PARTIAL, PROTOBUF, Object, Prober, yes_or_no

MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"
Probe = Callable[[Prober], Awaitable[bool]]


def _map(name: str, **data: str) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"n": name}}, "data": data}


def _pod(name: str) -> Object:
    spec = {"containers": [{"name": "c", "image": "i"}], "nodeName": "n", "terminationGracePeriodSeconds": 30}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


async def _names(prober: Prober, **query: str) -> list[str]:
    response = await prober.request("GET", MAPS, **query)
    return [item["metadata"]["name"] for item in response.body.get("items", [])]


async def _limit(prober: Prober) -> bool:
    page = await prober.request("GET", MAPS, limit="1")
    token = page.body["metadata"].get("continue", "")
    rest = await prober.request("GET", MAPS, limit="500", **{"continue": token})
    return len(page.body["items"]) == 1 and bool(token) and len(rest.body["items"]) >= 1


async def _remaining(prober: Prober) -> bool:
    return (await prober.request("GET", MAPS, limit="1")).body["metadata"].get("remainingItemCount", 0) >= 1


async def _label_selector(prober: Prober) -> bool:
    return await _names(prober, labelSelector="n in (a)") == ["a"]


async def _field_selector(prober: Prober) -> bool:
    return await _names(prober, fieldSelector="metadata.name=b") == ["b"]


async def _version_exact(prober: Prober) -> bool:
    version = (await prober.request("GET", MAPS)).body["metadata"]["resourceVersion"]
    await prober.request("POST", MAPS, _map("later"))
    names = await _names(prober, resourceVersion=version, resourceVersionMatch="Exact")
    await prober.request("DELETE", f"{MAPS}/later")
    return "later" not in names and "a" in names


async def _version_not_older(prober: Prober) -> bool:
    version = (await prober.request("GET", MAPS)).body["metadata"]["resourceVersion"]
    return "a" in await _names(prober, resourceVersion=version, resourceVersionMatch="NotOlderThan")


async def _send_initial_events(prober: Prober) -> bool:
    query = {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan", "allowWatchBookmarks": "true"}
    events = await prober.events(MAPS, 3, labelSelector="n in (a,b)", **query)
    annotations = events[-1]["object"]["metadata"].get("annotations", {})
    return [event["type"] for event in events] == ["ADDED", "ADDED", "BOOKMARK"] and bool(annotations)


async def _watch_timeout(prober: Prober) -> bool:
    events = await prober.events(MAPS, 3, labelSelector="n in (a,b)", timeoutSeconds="1")
    return len(events) == 2  # the watch ended by itself, before a third event


async def _watch_path(prober: Prober) -> bool:
    events = await prober.events("/api/v1/watch/namespaces/default/configmaps", 1, labelSelector="n=a")
    return events[0]["object"]["metadata"]["name"] == "a"


async def _dry_run(prober: Prober) -> bool:
    made = await prober.request("POST", MAPS, _map("dry"), dryRun="All")
    return made.status == 201 and (await prober.request("GET", f"{MAPS}/dry")).status == 404


async def _field_manager(prober: Prober) -> bool:
    made = await prober.request("POST", MAPS, _map("managed", k="v"), fieldManager="me")
    await prober.request("DELETE", f"{MAPS}/managed")
    return made.body["metadata"]["managedFields"][0]["manager"] == "me"


async def _force(prober: Prober) -> bool:
    path, body = f"{MAPS}/forced", _map("forced", k="1")
    await prober.request("PATCH", path, body, type=APPLY, fieldManager="one")
    rejected = await prober.request("PATCH", path, _map("forced", k="2"), type=APPLY, fieldManager="two")
    forced = await prober.request("PATCH", path, _map("forced", k="2"), type=APPLY, fieldManager="two", force="true")
    await prober.request("DELETE", path)
    return rejected.status == 409 and forced.status == 200


async def _field_validation(prober: Prober) -> bool:
    rejected = await prober.request("POST", MAPS, {**_map("strict"), "bogus": 1}, fieldValidation="Strict")
    accepted = await prober.request(
        "POST", MAPS, {**_map("strict"), "bogus": 1}, fieldValidation="Ignore", dryRun="All"
    )
    return rejected.status == 400 and accepted.status == 201


async def _grace(prober: Prober) -> bool:
    await prober.request("POST", PODS, _pod("graceful"))
    marked = await prober.request("DELETE", f"{PODS}/graceful", gracePeriodSeconds="7")
    gone = await prober.request("DELETE", f"{PODS}/graceful", gracePeriodSeconds="0")
    return marked.body["metadata"]["deletionGracePeriodSeconds"] == 7 and gone.is_ok


async def _propagation(prober: Prober) -> bool:
    await prober.request("POST", MAPS, _map("owner"))
    marked = await prober.request("DELETE", f"{MAPS}/owner", propagationPolicy="Foreground")
    patch = {"metadata": {"finalizers": None}}
    await prober.request("PATCH", f"{MAPS}/owner", patch, type=MERGE)
    return marked.body["metadata"].get("finalizers") == ["foregroundDeletion"]


async def _preconditions(prober: Prober) -> bool:
    rejected = await prober.request("DELETE", f"{MAPS}/a", {"preconditions": {"uid": "another"}})
    return rejected.status == 409


async def _partial(prober: Prober) -> bool:
    return (await prober.request("GET", f"{MAPS}/a", accept=PARTIAL)).body["kind"] == "PartialObjectMetadata"


async def _include_object(prober: Prober) -> bool:
    table = "application/json;as=Table;v=v1;g=meta.k8s.io"
    response = await prober.request("GET", MAPS, accept=table, includeObject="Object")
    return response.body["rows"][0]["object"].get("kind") == "ConfigMap"


async def _yaml(prober: Prober) -> bool:
    response = await prober.request("GET", f"{MAPS}/a", accept="application/yaml")
    return response.type.startswith("application/yaml")


async def _protobuf(prober: Prober) -> bool:
    response = await prober.request("GET", f"{MAPS}/a", accept=f"{PROTOBUF},{JSON}")
    return response.type.startswith(PROTOBUF)


async def _aggregated(prober: Prober) -> bool:
    accept = f"{JSON};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,{JSON}"
    return (await prober.request("GET", "/apis", accept=accept)).body["kind"] == "APIGroupDiscoveryList"


async def _openapi_v3(prober: Prober) -> bool:
    return "apis/apps/v1" in (await prober.request("GET", "/openapi/v3")).body["paths"]


async def _openapi_v2(prober: Prober) -> bool:
    return (await prober.request("GET", "/openapi/v2")).body.get("swagger") == "2.0"


async def _shards(prober: Prober) -> bool:
    """A server without this option ignores it and lists all objects."""
    return len(await _names(prober, shardSelector="x")) == 0


async def _cbor(prober: Prober) -> bool:
    return (await prober.request("POST", MAPS, _map("cbor"), type="application/cbor", dryRun="All")).is_ok


OPTIONS: dict[str, dict[str, Probe]] = {
    "lists": {
        "limit, continue": _limit,
        "remainingItemCount": _remaining,
        "labelSelector": _label_selector,
        "fieldSelector": _field_selector,
        "resourceVersionMatch=Exact": _version_exact,
        "resourceVersionMatch=NotOlderThan": _version_not_older,
        "shardSelector (alpha)": _shards,
    },
    "watches": {
        "sendInitialEvents, allowWatchBookmarks": _send_initial_events,
        "timeoutSeconds": _watch_timeout,
        "/watch/ paths (deprecated)": _watch_path,
    },
    "writes": {
        "dryRun": _dry_run,
        "fieldManager": _field_manager,
        "force (apply)": _force,
        "fieldValidation": _field_validation,
        "gracePeriodSeconds": _grace,
        "propagationPolicy": _propagation,
        "preconditions": _preconditions,
    },
    "forms": {
        "PartialObjectMetadata": _partial,
        "includeObject (tables)": _include_object,
        "application/yaml": _yaml,
        "application/vnd.kubernetes.protobuf": _protobuf,
        "application/cbor (alpha)": _cbor,
    },
    "documents": {
        "aggregated discovery v2": _aggregated,
        "OpenAPI v3": _openapi_v3,
        "OpenAPI v2": _openapi_v2,
    },
}  # fmt: skip


async def probe_options(prober: Prober) -> dict[str, dict[str, str]]:
    """Returns YES or NO for each option of each group."""
    for name in ("a", "b"):  # the probes expect these config maps
        await prober.request("POST", MAPS, _map(name, k="v"))
    return {
        group: {name: await _try(probe, prober) for name, probe in probes.items()} for group, probes in OPTIONS.items()
    }


async def _try(probe: Probe, prober: Prober) -> str:
    try:
        return yes_or_no(await probe(prober))
    except KeyError, IndexError:  # the response lacks what the option adds
        return NO
