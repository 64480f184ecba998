"""The Node authorizer reads a node's objects from the watch caches. It must decide as a graph of all objects would."""

from __future__ import annotations

import itertools
import random
from collections import defaultdict
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import find_features, using_features
from apiserver.objects.meta import Object
from apiserver.objects.semantics.references import MIRROR, ObjectKey, find_references, objects_of_pod
from apiserver.server import ApiServer
from apiserver.server.auth import AuthorizationRequest, NodeAuthorizer, User, read_default_role
from apiserver.server.configuration.authorizers import build_node_authorizer, build_rbac_authorizer
from apiserver.server.storage import Stored, WatchCache, encode_value
from kvcluster import AsyncCluster
from kvcluster.errors import NoLeaderError
from tests.apiserver.server.auth.coroutines import finish
from tests.apiserver.server.http.conftest import until

NAMES = ("a", "b", "ab")
"""The names of all nodes and objects, so that the name of a node also occurs in the objects of other nodes."""
NAMESPACES = ("a", "b")
GROUPS = {
    "pods": "",
    "persistentvolumes": "",
    "volumeattachments": "storage.k8s.io",
    "resourceslices": "resource.k8s.io",
    "podcertificaterequests": "certificates.k8s.io",
}
REFERENCED = ("secrets", "configmaps", "persistentvolumeclaims", "serviceaccounts")


class World:
    """A Node authorizer, and objects that are written directly to its store, so that any field can change."""

    def __init__(self, store: AsyncCluster, server: ApiServer) -> None:
        self.kv = store.client()
        self.registry = server.registry
        self.authorizer, self.graph = build_node_authorizer(self.registry)
        self.objects: dict[ObjectKey, Object] = {}

    async def cache(self, plural: str) -> WatchCache:
        resource = self.registry.catalog.find(GROUPS.get(plural, "rbac.authorization.k8s.io"), "v1", plural)
        assert resource is not None
        return await self.registry.cache(resource)

    async def write(self, key: ObjectKey, spec: Object | None, **metadata: object) -> None:
        """Writes an object, or deletes it if `spec` is None, and waits until the cache has the change."""
        plural, namespace, name = key
        cache = await self.cache(plural)
        store_key = cache.store.key_prefix(namespace) + name.encode()
        if spec is None:
            self.objects.pop(key, None)
            await self.kv.delete(store_key)
        else:
            self.objects[key] = {"metadata": {"namespace": namespace, "name": name, **metadata}, "spec": spec}
            await self.kv.put(store_key, encode_value(self.objects[key]))
        await cache.read_page("", None)

    def allows(self, node: str, key: ObjectKey, verb: str = "get") -> bool:
        user = User(f"system:node:{node}", groups=("system:nodes",))
        access = AuthorizationRequest(user, verb, GROUPS.get(key[0], ""), *key, selected_node=node)
        return finish(self.authorizer.decide(access)).allowed


@pytest.fixture
async def world() -> AsyncIterator[World]:
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(), store.client())
        await server.start()
        world = World(store, server)
        await world.graph.start()
        yield world
        await world.graph.stop()
        await server.stop()


def find_reachable(objects: dict[ObjectKey, Object], node: str) -> set[ObjectKey]:
    """The oracle: builds the graph of all objects, and returns those to which a path leads from the node."""
    edges: defaultdict[ObjectKey, set[ObjectKey]] = defaultdict(set)
    for key, obj in objects.items():
        parent = ("nodes", "", obj["spec"].get("nodeName", ""))
        if key[0] == "persistentvolumes":
            claim = obj["spec"]["claimRef"]
            parent = ("persistentvolumeclaims", claim["namespace"], claim["name"])
            for reference in find_references("PersistentVolume", obj):
                edges[key].add(("secrets", reference.namespace or claim["namespace"], reference.name))
        elif key[0] == "pods" and MIRROR not in obj["metadata"]["annotations"]:
            edges[key] = objects_of_pod(obj)
        edges[parent].add(key)
    reached = list(edges["nodes", "", node])
    for key in reached:
        reached.extend(edges[key])
    return set(reached)


def generate_spec(plural: str, rng: random.Random) -> Object:
    def name() -> str:
        return rng.choice([*NAMES, ""])

    if plural == "persistentvolumes":
        return {
            "claimRef": {"namespace": rng.choice(NAMESPACES), "name": name()},
            "csi": {"nodeStageSecretRef": {"namespace": rng.choice([*NAMESPACES, ""]), "name": name()}},
        }
    if plural != "pods":
        return {"nodeName": name()}
    volumes = [
        {"name": "s", "secret": {"secretName": name()}},
        {"name": "c", "configMap": {"name": name()}},
        {"name": "p", "persistentVolumeClaim": {"claimName": name()}},
    ]
    return {"nodeName": name(), "serviceAccountName": name(), "volumes": volumes}


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(3))
async def test_decisions_are_those_of_the_graph_of_all_objects(world: World, seed: int):
    rng = random.Random(seed)
    questions = list(itertools.product([*GROUPS, *REFERENCED], [*NAMESPACES, ""], [*NAMES, "a/b"]))
    allowed_resources = set()
    for step in range(120):
        plural = rng.choice([*GROUPS, "pods", "pods", "persistentvolumes"])
        namespace = rng.choice(NAMESPACES) if plural in ("pods", "podcertificaterequests") else ""
        spec = generate_spec(plural, rng) if rng.random() < 0.85 else None
        annotations = {MIRROR: "hash"} if rng.random() < 0.15 else {}
        await world.write((plural, namespace, rng.choice(NAMES)), spec, annotations=annotations)

        cache = await world.cache(plural)
        accident = rng.random()
        if accident < 0.1:
            cache.reset()  # as if the store watch were lost
        elif accident < 0.2:
            cache.indexes.clear()

        for node in NAMES:
            allowed = {key for key in questions if world.allows(node, key)}
            assert allowed == find_reachable(world.objects, node), f"step {step}, node {node}"
            allowed_resources |= {key[0] for key in allowed}
    assert allowed_resources == {*GROUPS, *REFERENCED}


async def test_a_decision_decodes_only_the_pods_of_its_node(world: World, monkeypatch: pytest.MonkeyPatch):
    for number in range(20):
        await world.write(("pods", "a", f"p{number}"), {"nodeName": f"n{number}", "serviceAccountName": "robot"})
    decoded = []
    decode = Stored.decode

    def record(stored: Stored) -> Object:
        decoded.append(stored.key.rpartition(b"/")[2])
        return decode(stored)

    monkeypatch.setattr(Stored, "decode", record)

    assert world.allows("n1", ("pods", "", ""), "list")
    assert decoded == []
    assert world.allows("n1", ("serviceaccounts", "a", "robot"))
    assert decoded == [b"p1"]


@pytest.mark.integration
async def test_a_lost_cache_relists_without_a_decision_even_after_an_error(
    world: World, monkeypatch: pytest.MonkeyPatch
):
    account = ("serviceaccounts", "a", "robot")
    await world.write(("pods", "a", "web"), {"nodeName": "n1", "serviceAccountName": "robot"})
    cache = await world.cache("pods")

    async def miss_a_deletion_and_fail(step: int) -> None:
        monkeypatch.undo()
        await world.kv.delete(cache.store.key_prefix("a") + b"web")
        raise NoLeaderError

    monkeypatch.setattr(cache.store, "list_all", miss_a_deletion_and_fail)
    cache.reset()
    await until(lambda: cache.is_listed)
    assert not world.allows("n1", account)
    await until(lambda: len(cache.indexes) == 1)


async def test_rbac_decides_on_the_last_objects_of_a_lost_cache_which_relists_by_itself(world: World):
    authorizer, index = build_rbac_authorizer(world.registry, lag=None)
    await index.start()
    access = AuthorizationRequest(User("bob"), "get", "", "secrets", "a", "token")
    cache = await world.cache("clusterrolebindings")
    roles = await world.cache("clusterroles")
    role = {"metadata": {"name": "r"}, "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]}]}
    binding = {
        "metadata": {"name": "b"},
        "roleRef": {"kind": "ClusterRole", "name": "r"},
        "subjects": [{"kind": "User", "name": "bob"}],
    }
    await world.kv.put(roles.store.key("", "r"), encode_value(role))
    await world.kv.put(cache.store.key("", "b"), encode_value(binding))
    cache.reset()
    await until(lambda: cache.is_listed)
    await world.registry.catch_up()
    assert (await authorizer.decide(access)).allowed

    await world.write(("clusterrolebindings", "", "b"), None)
    cache.reset()
    assert not (await authorizer.decide(access)).allowed


async def test_a_client_that_modifies_a_shared_volume_does_not_change_a_decision(world: World):
    volume = ("persistentvolumes", "", "disk")
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    await world.write(("pods", "a", "web"), {"nodeName": "n1", "volumes": volumes})
    await world.write(volume, {})
    cache = await world.cache("persistentvolumes")
    assert not world.allows("n1", volume)
    await until(lambda: len(cache.indexes) == 1)

    # A common bug in controllers: they update the object of their informer without copying it.
    bound = {"claimRef": {"namespace": "a", "name": "data"}}
    cache.find("", "disk").shared["spec"] = bound
    await world.write(volume, bound)
    assert world.allows("n1", volume)


@pytest.mark.parametrize(("version", "is_allowed"), [("1.34", False), ("1.37", True)])
def test_a_node_requests_pod_certificates_only_with_the_feature_gate(version: str, is_allowed: bool):
    with using_features(find_features(version)):
        authorizer = NodeAuthorizer(Mock(), read_default_role("system:node"))
    user = User("system:node:n1", groups=("system:nodes",))
    access = AuthorizationRequest(user, "create", "certificates.k8s.io", "podcertificaterequests", "a")
    assert authorizer.decide(access).allowed is is_allowed
