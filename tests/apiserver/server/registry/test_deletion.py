"""Deleting objects: responses, grace periods, finalizers, propagation policies and preconditions."""

from __future__ import annotations

import pytest

from tests.apiserver.server.registry.conftest import CONFIGMAPS, MERGE, PODS
from tests.helpers.builders import config_map, job, pod


async def test_deletes_return_a_status_or_for_some_kinds_the_object(api):
    made = await api.ok("POST", CONFIGMAPS, config_map())
    deleted = await api.ok("DELETE", f"{CONFIGMAPS}/c")
    assert deleted["details"] == {"name": "c", "kind": "configmaps", "uid": made["metadata"]["uid"]}
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    await api.ok("POST", accounts, {"metadata": {"name": "a"}})
    assert (await api.ok("DELETE", f"{accounts}/a"))["kind"] == "ServiceAccount"


async def test_pods_without_a_node_are_deleted_at_once(api):
    made = await api.ok("POST", PODS, pod())
    deleted = await api.ok("DELETE", f"{PODS}/p")
    assert deleted["metadata"]["deletionGracePeriodSeconds"] == 0
    assert deleted["metadata"]["generation"] == made["metadata"]["generation"] + 1
    assert (await api.call("GET", f"{PODS}/p"))[0] == 404


async def test_later_deletes_can_only_shorten_the_grace_period(api):
    await api.ok("POST", PODS, pod(nodeName="n"))
    marked = await api.ok("DELETE", f"{PODS}/p?gracePeriodSeconds=100")
    again = await api.ok("DELETE", f"{PODS}/p")
    assert again == marked, "a delete without a grace period changed the object"
    assert await api.ok("DELETE", f"{PODS}/p?gracePeriodSeconds=200") == marked
    shorter = await api.ok("DELETE", f"{PODS}/p", {"gracePeriodSeconds": -5})
    assert shorter["metadata"]["deletionGracePeriodSeconds"] == 1
    assert shorter["metadata"]["generation"] == marked["metadata"]["generation"]
    await api.ok("DELETE", f"{PODS}/p?gracePeriodSeconds=0")
    assert (await api.call("GET", f"{PODS}/p"))[0] == 404


async def test_finalizers_delay_the_deletion(api):
    await api.ok("POST", CONFIGMAPS, config_map(metadata={"finalizers": ["ex.io/hold"]}))
    marked = await api.ok("DELETE", f"{CONFIGMAPS}/c")
    assert marked["metadata"]["deletionTimestamp"]
    assert marked["metadata"]["deletionGracePeriodSeconds"] == 0
    assert await api.ok("DELETE", f"{CONFIGMAPS}/c") == marked
    await api.ok("PATCH", f"{CONFIGMAPS}/c", {"metadata": {"finalizers": None}}, type=MERGE)
    assert (await api.call("GET", f"{CONFIGMAPS}/c"))[0] == 404


@pytest.mark.parametrize(
    ("query", "finalizers"),
    [
        ("propagationPolicy=Foreground", ["foregroundDeletion"]),
        ("propagationPolicy=Orphan", ["orphan"]),
        ("orphanDependents=true", ["orphan"]),
        ("propagationPolicy=Background", None),
        ("", None),
    ],
)
async def test_propagation_policies_become_finalizers(api, query, finalizers):
    await api.ok("POST", CONFIGMAPS, config_map())
    response = await api.ok("DELETE", f"{CONFIGMAPS}/c?{query}")
    assert response.get("metadata", {}).get("finalizers") == finalizers


async def test_a_later_propagation_policy_replaces_the_first(api):
    await api.ok("POST", CONFIGMAPS, config_map(metadata={"finalizers": ["ex.io/hold"]}))
    await api.ok("DELETE", f"{CONFIGMAPS}/c?propagationPolicy=Foreground")
    marked = await api.ok("DELETE", f"{CONFIGMAPS}/c?propagationPolicy=Orphan")
    assert marked["metadata"]["finalizers"] == ["ex.io/hold", "orphan"]


async def test_jobs_orphan_their_pods_by_default(api):
    jobs = "/apis/batch/v1/namespaces/default/jobs"
    await api.ok("POST", jobs, job("j", namespace=None))
    marked = await api.ok("DELETE", f"{jobs}/j")
    assert marked["metadata"]["finalizers"] == ["orphan"]
    assert "child pods are preserved by default when jobs are deleted" in api.headers["warning"]
    await api.ok("POST", jobs, job("k", namespace=None))
    assert (await api.ok("DELETE", f"{jobs}/k?propagationPolicy=Background"))["kind"] == "Status"
    assert "warning" not in api.headers


async def test_orphan_dependents_false_returns_202_while_finalizers_wait(api):
    """orphanDependents is the deprecated form of propagationPolicy."""
    await api.ok("POST", CONFIGMAPS, config_map(metadata={"finalizers": ["ex.io/hold"]}))
    status, _ = await api.call("DELETE", f"{CONFIGMAPS}/c?orphanDependents=false")
    assert status == 202


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (
            {"orphanDependents": True, "propagationPolicy": "Orphan"},
            'propagationPolicy: Invalid value: "Orphan": orphanDependents and deletionPropagation cannot be both set',
        ),
        (
            {"propagationPolicy": "Never"},
            'propagationPolicy: Unsupported value: "Never": supported values: "Foreground", "Background", "Orphan", "nil"',
        ),
        ({"dryRun": ["Some"]}, 'dryRun: Unsupported value: ["Some"]: supported values: "All"'),
    ],
)
async def test_invalid_options_are_rejected(api, options, message):
    await api.ok("POST", CONFIGMAPS, config_map())
    status, error = await api.call("DELETE", f"{CONFIGMAPS}/c", options)
    assert (status, error["message"]) == (422, f'DeleteOptions.meta.k8s.io "" is invalid: {message}')
    for number in ("x", "1_0", "1" * 30):
        assert (await api.call("DELETE", f"{CONFIGMAPS}/c?gracePeriodSeconds={number}"))[0] == 400


async def test_no_object_meets_an_empty_precondition(api):
    await api.ok("POST", CONFIGMAPS, config_map())
    for field in ("uid", "resourceVersion"):
        assert (await api.call("DELETE", f"{CONFIGMAPS}/c", {"preconditions": {field: ""}}))[0] == 409


async def test_a_delete_that_ends_the_last_finalizer_fails_its_version_precondition(api):
    made = await api.ok("POST", CONFIGMAPS, {"metadata": {"name": "c", "finalizers": ["orphan"]}})
    options = {"propagationPolicy": "Background"}
    preconditions = {"resourceVersion": made["metadata"]["resourceVersion"]}
    assert (await api.call("DELETE", f"{CONFIGMAPS}/c", {**options, "preconditions": preconditions}))[0] == 409
    assert (await api.ok("DELETE", f"{CONFIGMAPS}/c", options))["status"] == "Success"


async def test_preconditions(api):
    made = await api.ok("POST", CONFIGMAPS, config_map())
    status, error = await api.call("DELETE", f"{CONFIGMAPS}/c", {"preconditions": {"resourceVersion": "1"}})
    version = made["metadata"]["resourceVersion"]
    assert (status, error["message"]) == (
        409,
        'Operation cannot be fulfilled on ConfigMap "c": the ResourceVersion in the precondition (1) does not match the '
        f"ResourceVersion in record ({version}). The object might have been modified",
    )
    status, error = await api.call("DELETE", "/api/v1/namespaces/kube-node-lease", {"preconditions": {"uid": "x"}})
    assert status == 409 and "Precondition failed: UID in precondition: x, UID in object meta:" in error["message"]


async def test_dry_runs_delete_nothing(api):
    made = await api.ok("POST", CONFIGMAPS, config_map())
    assert (await api.ok("DELETE", f"{CONFIGMAPS}/c?dryRun=All"))["status"] == "Success"
    assert (await api.ok("DELETE", f"{CONFIGMAPS}/c", {"dryRun": ["All"], "propagationPolicy": "Orphan"}))["metadata"][
        "finalizers"
    ] == ["orphan"]
    await api.ok("DELETE", f"{CONFIGMAPS}?dryRun=All")
    assert await api.ok("GET", f"{CONFIGMAPS}/c") == made


async def test_namespaces_wait_for_their_finalizer(api):
    await api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "team"}})
    marked = await api.ok("DELETE", "/api/v1/namespaces/team")
    assert marked["status"]["phase"] == "Terminating"
    assert "deletionGracePeriodSeconds" not in marked["metadata"]
    finalized = {"metadata": {"name": "team"}, "spec": {"finalizers": []}}
    await api.ok("PUT", "/api/v1/namespaces/team/finalize", finalized)
    assert (await api.call("GET", "/api/v1/namespaces/team"))[0] == 404


async def test_collections_can_be_deleted_in_pages(api):
    for name in "abcde":
        await api.ok("POST", CONFIGMAPS, config_map(name, metadata={"labels": {"x": "y"}}))
    page = await api.ok("DELETE", f"{CONFIGMAPS}?labelSelector=x=y&limit=2")
    assert [item["metadata"]["name"] for item in page["items"]] == ["a", "b"]
    assert page["metadata"]["continue"]
    left = await api.ok("GET", f"{CONFIGMAPS}?labelSelector=x")
    assert [item["metadata"]["name"] for item in left["items"]] == ["c", "d", "e"]


async def test_pods_with_an_endless_grace_period_can_be_deleted(api):
    await api.ok("POST", PODS, pod(nodeName="n", terminationGracePeriodSeconds=2**62))
    marked = await api.ok("DELETE", f"{PODS}/p")
    assert marked["metadata"]["deletionTimestamp"] > "2100"
    shorter = await api.ok("DELETE", f"{PODS}/p", {"gracePeriodSeconds": 100})
    assert shorter["metadata"]["deletionGracePeriodSeconds"] == 100
