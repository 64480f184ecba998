"""No dry run changes the store, for any kind and verb.

Each test goes through the life of an object. It sends each write first as a dry run, which must leave the store's revision as
it is, and then for real, which must get the same status.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from kvcluster.client import Client
from tests.apiserver.server.registry.conftest import APPLY, JSON_PATCH, MERGE, PODS, STRATEGIC, Api
from tests.apiserver.server.registry.test_eviction import create_pdb, running_pod
from tests.apiserver.server.stores import virtual_time
from tests.apiserver.servers import running
from tests.apiserver.sharing import assert_unchanged
from tests.helpers import builders

Object = dict[str, Any]
KINDS = Path(__file__).parents[2] / "objects/kinds/testdata/golden_defaults.json"
CORE = "/api/v1/namespaces/default"
JSON = "application/json"
DELETIONS = ["", "propagationPolicy=Foreground", "propagationPolicy=Orphan", "gracePeriodSeconds=0"]


class Rehearsal:
    """Sends writes as dry runs, and for real."""

    def __init__(self, api: Api, kv: Client) -> None:
        self.api = api
        self._kv = kv
        self.rejected: set[str] = set()
        """The optional writes that failed. Their dry runs prove nothing."""

    async def _find_revision(self) -> int:
        await asyncio.sleep(0.1)  # the server may complete a write, as with the status of a CRD
        return (await self._kv.get(b"any")).revision

    async def try_out(self, method: str, path: str, body: Any = None, type: str = JSON) -> int:
        """Sends only the dry run, and returns its status."""
        before = await self._find_revision()
        if method == "DELETE" and body is not None:
            status, _ = await self.api.call(method, path, {**body, "dryRun": ["All"]})
        else:
            status, _ = await self.api.call(method, f"{path}{'&' if '?' in path else '?'}dryRun=All", body, type=type)
        assert await self._find_revision() == before, f"a dry run changed the store: {method} {path} {body}"
        return status

    async def write(self, method: str, path: str, body: Any = None, type: str = JSON) -> Any:
        """Sends the dry run and then the write, which must succeed. Returns the body of its response."""
        dry_status = await self.try_out(method, path, body, type)
        status, response = await self.api.call(method, path, body, type=type)
        assert dry_status == status < 300, (method, path, response)
        return response

    async def try_optional(self, write: str, method: str, path: str, body: Any = None, type: str = JSON) -> None:
        """Sends a dry run that some kinds reject, such as one for a subresource."""
        if await self.try_out(method, path, body, type) >= 300:
            self.rejected.add(write)

    async def try_deletions(self, collection: str, name: str) -> None:
        for options in DELETIONS:
            assert await self.try_out("DELETE", f"{collection}/{name}?{options}".rstrip("?")) < 300
        assert await self.try_out("DELETE", f"{collection}/{name}", {}) < 300
        await self.try_optional("deletecollection", "DELETE", f"{collection}?fieldSelector=metadata.name={name}")

    async def go_through_life(self, collection: str, body: Object) -> None:
        """Creates an object, changes it in each way, and removes it with the update that removes its last finalizer."""
        name = (await self.write("POST", collection, compact(body)))["metadata"]["name"]
        path = f"{collection}/{name}"
        await self.try_optional(
            "generateName", "POST", collection, {**body, "metadata": {"generateName": "generated-"}}
        )
        another = {**body, "metadata": {"name": f"{name}-new"}}
        await self.try_optional("create by apply", "PATCH", f"{path}-new?fieldManager=m", another, APPLY)
        await self.try_deletions(collection, name)

        obj = await self.api.ok("GET", path)
        obj["metadata"]["annotations"] = {**obj["metadata"].get("annotations", {}), "put": "a"}
        await self.write("PUT", path, compact(obj))
        await self.write("PATCH", path, [{"op": "add", "path": "/metadata/annotations/json", "value": "a"}], JSON_PATCH)
        change = {"apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": {"annotations": {"other": "a"}}}
        assert await self.try_out("PATCH", f"{path}?fieldManager=m", change, APPLY) == 200
        await self.try_optional("strategic merge patch", "PATCH", path, change, STRATEGIC)
        status = {**change, "status": {"observedGeneration": 1}}
        await self.try_optional("status", "PATCH", f"{path}/status", status, MERGE)
        await self.try_optional("scale", "PATCH", f"{path}/scale", {"spec": {"replicas": 7}}, MERGE)

        await self.write("PATCH", path, {"metadata": {"finalizers": ["example.com/held"]}}, MERGE)
        await self.try_deletions(collection, name)
        await self.write("DELETE", path)
        await self.try_deletions(collection, name)
        await self.write("PATCH", path, {"metadata": {"finalizers": None}}, MERGE)


def compact(body: Object) -> bytes:
    """Encodes without spaces, like Go: Kubernetes cannot patch a ControllerRevision whose data has any."""
    return json.dumps(body, separators=(",", ":")).encode()


@asynccontextmanager
async def rehearse(version: KubernetesVersion = DEFAULT_VERSION) -> AsyncIterator[Rehearsal]:
    config = ApiServerConfig(version=version, seed=1, service_networks=("10.96.0.0/16", "fd00::/112"))
    async with (
        AsyncCluster(members=1, fast_elections=False) as store,
        running(ApiServer(config, store.client())) as server,
    ):
        yield Rehearsal(Api(server), store.client())
        assert_unchanged(server)


async def add_quota(api: Api, name: str, *resources: str) -> None:
    hard = dict.fromkeys(resources, "10")
    await api.ok("POST", f"{CORE}/resourcequotas", {"metadata": {"name": name}, "spec": {"hard": hard}})
    status = {"hard": hard, "used": dict.fromkeys(resources, "0")}
    await api.ok("PATCH", f"{CORE}/resourcequotas/{name}/status", {"status": status}, type=MERGE)


@pytest.mark.integration
@virtual_time
async def test_every_built_in_kind():
    bodies: dict[tuple[str, str], tuple[str, Object]] = {}
    for interaction in json.loads(KINDS.read_text())["interactions"]:
        collection, body = interaction["path"].split("?")[0], interaction["body"]
        if interaction["status"] == 201 and "reviews" not in collection:
            bodies.setdefault((body["apiVersion"], body["kind"]), (collection, body))
    assert len(bodies) > 40
    async with rehearse() as rehearsal:
        await rehearsal.api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "golden"}})
        await rehearsal.api.ok("POST", "/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}})
        for collection, body in bodies.values():
            await rehearsal.go_through_life(collection, body)


NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}
EVENT = {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}}


@pytest.mark.parametrize(
    ("collection", "body", "unsupported"),
    [
        (PODS, builders.pod("p"), {"scale"}),
        ("/apis/apps/v1/namespaces/default/deployments", builders.deployment(), set()),
        ("/api/v1/namespaces", NAMESPACE, {"deletecollection", "scale"}),
        (f"{CORE}/events", EVENT, {"status", "scale"}),
    ],
    ids=["counted by quotas", "scalable", "with finalizers in its spec", "with a lease of the store"],
)
@virtual_time
async def test_a_kind_of_each_sort(collection: str, body: Object, unsupported: set[str]):
    async with rehearse() as rehearsal:
        await add_quota(rehearsal.api, "q", "pods", "count/deployments.apps")
        await rehearsal.go_through_life(collection, body)
    assert rehearsal.rejected == unsupported


@virtual_time
async def test_a_service_with_allocations_endpoints_and_two_quotas():
    services = f"{CORE}/services"
    service = builders.service("s", type="NodePort", ipFamilyPolicy="RequireDualStack")
    async with rehearse("1.36") as rehearsal:
        for name in ("first", "second"):
            await add_quota(rehearsal.api, name, "services", "services.nodeports")
        await rehearsal.api.ok("POST", f"{CORE}/endpoints", {"metadata": {"name": "s"}})
        await rehearsal.go_through_life(services, service)
        assert rehearsal.rejected == {"scale"}

        held = {"name": "s", "finalizers": ["example.com/held"]}
        await rehearsal.api.ok("POST", f"{CORE}/endpoints", {"metadata": held})
        await rehearsal.write("POST", services, service)
        for spec in ({"ports": [{"port": 80, "nodePort": 30001}]}, {"type": "ClusterIP"}, {"type": "LoadBalancer"}):
            await rehearsal.write("PATCH", f"{services}/s", {"spec": spec}, MERGE)
        for name in ("first", "second"):
            quota = await rehearsal.api.ok("GET", f"{CORE}/resourcequotas/{name}")
            assert quota["status"]["used"]["services"] == "2", "each real create counts, and no dry run"
        await rehearsal.write("DELETE", f"{services}/s")


@virtual_time
async def test_a_custom_resource_in_a_version_that_is_not_stored():
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = {"served": True, "schema": schema, "subresources": {"status": {}, "scale": scale}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"kind": "Thing", "plural": "things"},
        "versions": [{"name": "v1", "storage": True, **version}, {"name": "v2", "storage": False, **version}],
    }
    crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    thing = {"apiVersion": "example.com/v2", "kind": "Thing", "metadata": {"name": "a"}, "spec": {"replicas": 1}}
    async with rehearse() as rehearsal:
        await rehearsal.write("POST", crds, {"metadata": {"name": "things.example.com"}, "spec": spec})
        await rehearsal.go_through_life("/apis/example.com/v2/things", thing)
        assert rehearsal.rejected == {"strategic merge patch"}
        await rehearsal.write("POST", "/apis/example.com/v2/things", thing)
        await rehearsal.try_deletions(crds, "things.example.com")


@virtual_time
async def test_the_subresources_and_the_grace_period_of_a_pod():
    path = f"{PODS}/p"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}}
    async with rehearse() as rehearsal:
        await rehearsal.api.ok("POST", PODS, builders.pod("pending"))
        binding = {"metadata": {"name": "pending"}, "target": {"name": "n"}}
        assert await rehearsal.try_out("POST", f"{CORE}/bindings", binding) == 201
        assert (
            await rehearsal.try_out("POST", f"{PODS}/pending/eviction", {**eviction, "metadata": {"name": "pending"}})
            == 201
        )
        await rehearsal.write("POST", f"{PODS}/pending/binding", binding)

        await running_pod(rehearsal.api)
        debugger = {"spec": {"ephemeralContainers": [{"name": "e", "image": "i"}]}}
        await rehearsal.write("PATCH", f"{path}/ephemeralcontainers", debugger, STRATEGIC)
        await rehearsal.write("PATCH", f"{path}/status", {"status": {"message": "a"}}, MERGE)
        assert await rehearsal.try_out("POST", f"{path}/eviction", eviction) == 201
        await create_pdb(rehearsal.api)
        await rehearsal.write("POST", f"{path}/eviction", {**eviction, "deleteOptions": {"gracePeriodSeconds": 20}})

        await rehearsal.try_deletions(PODS, "p")
        await rehearsal.write("DELETE", f"{path}?gracePeriodSeconds=5")
        await rehearsal.write("DELETE", f"{path}?gracePeriodSeconds=0")


@virtual_time
async def test_a_deletion_whose_policy_ends_the_last_finalizer():
    async with rehearse() as rehearsal:
        await rehearsal.api.ok("POST", f"{CORE}/configmaps", {"metadata": {"name": "a", "finalizers": ["orphan"]}})
        await rehearsal.write("DELETE", f"{CORE}/configmaps/a?propagationPolicy=Background")
