"""Who may write which status fields of a ResourceClaim, and which namespaces get admin access to devices."""

from __future__ import annotations

import pytest

from apiserver.server.auth import ADMIN_USER, service_account_user
from tests.apiserver.server.assembly.conftest import call
from tests.apiserver.server.assembly.test_rbac import RBAC, binding, create, role, rule

DEVICES = "/apis/resource.k8s.io/v1"
CLAIMS = f"{DEVICES}/namespaces/default/resourceclaims"
STATUS = f"{CLAIMS}/c/status"
REQUEST = {"name": "r", "exactly": {"deviceClassName": "d"}}
CLAIM = {"metadata": {"name": "c"}, "spec": {"devices": {"requests": [REQUEST]}}}
GPU = {"driver": "gpu.example.com", "pool": "node-0", "device": "gpu-0"}
NODE = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-0"]}]}
ALLOCATION = {"devices": {"results": [{"request": "r", **GPU}]}, "nodeSelector": {"nodeSelectorTerms": [NODE]}}


def driver(node):
    """The service account of a driver, with the token of its pod on this node."""
    return service_account_user("kube-system", "driver", extra={"authentication.kubernetes.io/node-name": (node,)})


@pytest.fixture
async def server(start):
    """A server with a ResourceClaim for a device of node-0. All users may write to resourceclaims/status."""
    server = await start(RBAC)
    await create(
        server, "clusterroles", role("all", rule(["update", "patch"], "resource.k8s.io", ["resourceclaims/status"]))
    )
    everybody = binding("all", "ClusterRole", "all")
    everybody["subjects"] = [{"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": "system:authenticated"}]
    await create(server, "clusterrolebindings", everybody)
    assert (await call(server, ADMIN_USER, "POST", CLAIMS, CLAIM))[0] == 201
    assert (await patch(server, ADMIN_USER, allocation=ALLOCATION))[0] == 200
    return server


async def patch(server, user, **status):
    return await call(server, user, "PATCH", STATUS, {"status": status}, Content_Type="application/merge-patch+json")


async def grant(server, name, user, *rules):
    await create(server, "clusterroles", role(name, *rules))
    await create(server, "clusterrolebindings", binding(name, "ClusterRole", name, user.name))


async def test_drivers_write_only_about_their_devices_on_their_node(server):
    local, other = driver("node-0"), driver("node-1")
    status, response = await patch(server, local, devices=[GPU])
    assert (status, response["reason"]) == (422, "Invalid")
    assert response["details"]["causes"] == [
        {
            "field": "status.devices",
            "reason": "FieldValueForbidden",
            "message": 'Forbidden: changing status.devices requires resource="resourceclaims/driver", '
            'verb="[associated-node:patch arbitrary-node:patch]" permission: resourceclaims.resource.k8s.io '
            '"gpu.example.com" is forbidden: User "system:serviceaccount:kube-system:driver" cannot '
            'associated-node:patch resource "resourceclaims/driver" in API group "resource.k8s.io" in the namespace '
            '"default"',
        }
    ]
    verbs = ["associated-node:patch", "associated-node:update"]
    own = rule(verbs, "resource.k8s.io", ["resourceclaims/driver"], resourceNames=["gpu.example.com"])
    await grant(server, "driver", local, own)
    assert (await patch(server, local, devices=[GPU]))[0] == 200
    assert (await patch(server, other, devices=[]))[0] == 422


async def test_only_schedulers_allocate_and_reserve(server):
    pod = {"resource": "pods", "name": "p", "uid": "1"}
    scheduler = service_account_user("default", "scheduler")
    status, response = await patch(server, scheduler, reservedFor=[pod])
    assert status == 422
    assert "Forbidden: changing status.allocation or status.reservedFor requires" in response["message"]
    await grant(server, "bind", scheduler, rule(["patch"], "resource.k8s.io", ["resourceclaims/binding"]))
    assert (await patch(server, scheduler, reservedFor=[pod]))[0] == 200
    assert (await patch(server, scheduler, reservedFor=None, allocation=None))[0] == 200


async def test_admin_access_needs_a_label_of_the_namespace(server):
    admin = {"name": "r", "exactly": {"deviceClassName": "d", "adminAccess": True}}
    claim = {"metadata": {"name": "monitor"}, "spec": {"devices": {"requests": [admin]}}}
    status, response = await call(server, ADMIN_USER, "POST", CLAIMS, claim)
    assert (status, response["details"]["causes"][0]["field"]) == (422, "spec.devices.requests[0].adminAccess")
    assert (await patch(server, ADMIN_USER, allocation=None))[0] == 200
    allocation = {"devices": {"results": [{"request": "r", **GPU, "adminAccess": True}]}}
    status, response = await patch(server, ADMIN_USER, allocation=allocation)
    assert response["details"]["causes"][0]["field"] == "status.allocation.devices.results[0].adminAccess"
    labels = {"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}}
    patched = await call(
        server, ADMIN_USER, "PATCH", "/api/v1/namespaces/default", labels, Content_Type="application/merge-patch+json"
    )
    assert patched[0] == 200
    assert (await call(server, ADMIN_USER, "POST", CLAIMS, claim))[0] == 201
    assert (await patch(server, ADMIN_USER, allocation=allocation))[0] == 200
