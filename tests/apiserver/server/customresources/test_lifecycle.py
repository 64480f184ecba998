"""The lifecycle of a CRD: deletion, names and conditions."""

from __future__ import annotations

import asyncio
import json
from unittest.mock import AsyncMock

import aiohttp
import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.configuration import custom_resources
from apiserver.server.registry import Registry
from tests.apiserver.server.customresources.conftest import (
    APPLY,
    CRDS,
    MERGE,
    WIDGETS,
    Api,
    condition,
    make_crd,
    widget,
)
from tests.helpers.waiting import WAIT_S


async def test_deleting_a_crd_deletes_its_objects_first(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, {**widget("held"), "metadata": {"name": "held", "finalizers": ["ex.io/hold"]}})
    await api.create(WIDGETS, widget("free"))
    watch = await api.session.get(f"{api.server.url}{WIDGETS}?watch=1&resourceVersion=0")
    status, crd = await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    assert status == 200
    assert crd["metadata"]["finalizers"] == ["customresourcecleanup.apiextensions.k8s.io"]
    assert condition(crd, "Terminating") == "True"
    while [each["metadata"]["name"] for each in (await api.get(WIDGETS))["items"]] != ["held"]:
        pass
    why = 'widgets.ex.io "new" is forbidden: create not allowed while custom resource definition is terminating'
    created = await api.call("POST", WIDGETS, widget("new"))
    applied = await api.call("PATCH", f"{WIDGETS}/new?fieldManager=me", widget("new"), Content_Type=APPLY)
    assert [(status, response["message"]) for status, response in (created, applied)] == [(403, why)] * 2
    listed = (await api.get("/apis/ex.io/v1"))["resources"][0]
    assert listed["verbs"] == ["delete", "deletecollection", "get", "list", "watch"]
    held = (await api.get(WIDGETS))["items"][0]
    assert held["metadata"]["deletionTimestamp"]
    release = {"metadata": {"finalizers": None}}
    status, _ = await api.call("PATCH", f"{WIDGETS}/held", release, Content_Type=MERGE)
    assert status == 200
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.wait_for_status(404, WIDGETS)
    lines = [json.loads(line) async for line in watch.content]  # the watch ends when the resource is no longer served
    assert [line["type"] for line in lines if line["object"]["metadata"]["name"] == "held"][-1] == "DELETED"
    assert "ex.io" not in [each["name"] for each in (await api.get("/apis"))["groups"]]
    again = await api.declare(make_crd())
    assert condition(again, "Established") == "True"
    assert (await api.get(WIDGETS))["items"] == []


@pytest.mark.parametrize("outcome", [False, True, OSError("the store is down")], ids=["waits", "ends", "fails"])
async def test_the_removal_of_a_crd_spares_its_successor(api: Api, monkeypatch: pytest.MonkeyPatch, outcome: object):
    """Users remove the finalizer of a CRD whose deletion is stuck, and install the CRD again."""
    removal: asyncio.Future[asyncio.Task[None]] = asyncio.Future()
    is_replaced = asyncio.Event()

    async def attempt_slowly(*_: object) -> object:
        removal.set_result(asyncio.current_task())
        await is_replaced.wait()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    monkeypatch.setattr(custom_resources, "RETRY_S", 0.0)
    await api.declare(make_crd())
    with monkeypatch.context() as patch:
        patch.setattr(custom_resources.CrdController, "_delete_remaining", attempt_slowly)
        await api.call("DELETE", f"{CRDS}/widgets.ex.io")
        removing = await asyncio.wait_for(removal, WAIT_S)

    await api.patch(f"{CRDS}/widgets.ex.io", {"metadata": {"finalizers": None}})
    successor = await api.declare(make_crd())
    await api.create(WIDGETS, widget("new"))
    is_replaced.set()
    await asyncio.wait_for(removing, WAIT_S)

    assert [each["metadata"]["name"] for each in (await api.get(WIDGETS))["items"]] == ["new"]
    assert (await api.get(f"{CRDS}/widgets.ex.io"))["status"] == successor["status"]


async def test_a_deleted_crd_notices_soon_that_the_finalizers_of_its_objects_are_gone(api: Api, monkeypatch):
    is_blocked, is_done = asyncio.Event(), asyncio.Event()
    delete_remaining = custom_resources.CrdController._delete_remaining

    async def attempt(*arguments: object) -> bool:
        is_empty = await delete_remaining(*arguments)
        (is_done if is_empty else is_blocked).set()
        return is_empty

    monkeypatch.setattr(custom_resources, "RETRY_S", 3600.0)  # longer than the test may take
    monkeypatch.setattr(custom_resources.CrdController, "_delete_remaining", attempt)
    await api.declare(make_crd())
    await api.create(WIDGETS, widget("held"))
    await api.patch(f"{WIDGETS}/held", {"metadata": {"finalizers": ["ex.io/hold"]}})
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await asyncio.wait_for(is_blocked.wait(), WAIT_S)

    await api.patch(f"{WIDGETS}/held", {"metadata": {"finalizers": None}})
    await asyncio.wait_for(is_done.wait(), WAIT_S)


async def test_a_deleted_crd_waits_for_its_objects_after_a_change_of_its_spec(api: Api, monkeypatch):
    delete_remaining = custom_resources.CrdController._delete_remaining
    results: asyncio.Queue[bool] = asyncio.Queue()

    async def attempt_in_step(*arguments: object) -> bool:
        is_done = await delete_remaining(*arguments)
        results.put_nowait(is_done)
        await results.join()
        return is_done

    monkeypatch.setattr(custom_resources, "RETRY_S", 0.0)
    monkeypatch.setattr(custom_resources.CrdController, "_delete_remaining", attempt_in_step)
    await api.declare(make_crd())
    await api.create(WIDGETS, {**widget("held"), "metadata": {"name": "held", "finalizers": ["ex.io/hold"]}})
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    assert not await asyncio.wait_for(results.get(), WAIT_S)

    await api.patch(f"{CRDS}/widgets.ex.io", {"spec": {"names": {"shortNames": ["new"]}}})
    await api.until("widgets.ex.io", lambda crd: crd["status"]["acceptedNames"].get("shortNames") == ["new"])
    results.task_done()
    assert not await asyncio.wait_for(results.get(), WAIT_S)


async def test_the_objects_of_a_deleted_crd_are_removed_without_admission(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    rule = {"apiGroups": ["ex.io"], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["widgets"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    group = "/apis/admissionregistration.k8s.io/v1"
    await api.create(f"{group}/validatingadmissionpolicies", {"metadata": {"name": "p"}, "spec": policy})
    binding = {"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}}
    await api.create(f"{group}/validatingadmissionpolicybindings", binding)
    assert (await api.call("DELETE", WIDGETS))[0] == 422
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("widgets.ex.io", lambda seen: seen is None)


async def test_a_removal_that_fails_is_retried_by_one_task(
    api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
):
    monkeypatch.setattr(custom_resources, "RETRY_S", 0.001)
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    monkeypatch.setattr(Registry, "delete_collection", AsyncMock(side_effect=OSError("the store is down")))
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    while caplog.text.count("removing the objects of widgets.ex.io") < 5:
        await api.patch(f"{CRDS}/widgets.ex.io", {"metadata": {"labels": {"change": str(len(caplog.records))}}})
        assert [task.get_name() for task in asyncio.all_tasks()].count("removing widgets.ex.io") <= 1
    monkeypatch.undo()
    await api.until("widgets.ex.io", lambda seen: seen is None)


async def test_deleting_a_crd_deletes_objects_of_unserved_versions(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    crd["spec"]["versions"][0]["served"] = False
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.declare(make_crd())
    assert (await api.get(WIDGETS))["items"] == []


async def test_all_servers_of_a_store_serve_a_crd(api: Api, store):
    second = ApiServer(ApiServerConfig(), store.client())
    await second.start()
    try:
        await api.declare(make_crd())
        await api.create(WIDGETS, widget(size=4))
        async with aiohttp.ClientSession() as session:
            other = Api(session, second)
            await other.wait_for_status(200, f"{WIDGETS}/a")
            await other.patch(f"{WIDGETS}/a", {"spec": {"size": 5}})
    finally:
        await second.stop()
    assert (await api.get(f"{WIDGETS}/a"))["spec"]["size"] == 5
    third = ApiServer(ApiServerConfig(), store.client())
    await third.start()
    try:
        async with aiohttp.ClientSession() as session:
            assert (await Api(session, third).get(f"{WIDGETS}/a"))["spec"]["size"] == 5
    finally:
        await third.stop()


async def test_names_belong_to_the_first_crd(api: Api):
    await api.declare(make_crd(names={"shortNames": ["wd"]}))
    later = make_crd(plural="wedges", names={"shortNames": ["wd"]})
    await api.create(CRDS, later)
    crd = await api.until("wedges.ex.io", lambda seen: condition(seen, "NamesAccepted") == "False")
    assert condition(crd, "Established") == "False"
    problem = next(each for each in crd["status"]["conditions"] if each["type"] == "NamesAccepted")
    assert (problem["reason"], problem["message"]) == ("ShortNamesConflict", '"wd" is already in use')
    assert (await api.call("GET", "/apis/ex.io/v1/namespaces/default/wedges"))[0] == 404
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("wedges.ex.io", lambda seen: condition(seen, "Established") == "True")


@pytest.mark.parametrize(
    ("annotation", "status", "reason"),
    [
        (None, 422, ""),
        ("https://github.com/x/y", 201, "ApprovedAnnotation"),
        ("unapproved, a test", 201, "UnapprovedAnnotation"),
    ],
)
async def test_groups_of_kubernetes_need_an_approval(api: Api, annotation, status, reason):
    body = make_crd(group="ex.k8s.io")
    if annotation:
        body["metadata"]["annotations"] = {"api-approved.kubernetes.io": annotation}
    code, made = await api.call("POST", CRDS, body)
    assert code == status
    if reason:
        crd = await api.until("widgets.ex.k8s.io", lambda seen: condition(seen, "Established") == "True")
        found = [
            each for each in crd["status"]["conditions"] if each["type"] == "KubernetesAPIApprovalPolicyConformant"
        ]
        assert found[0]["reason"] == reason
    else:
        assert "protected groups must have approval annotation" in made["message"]


async def test_each_group_version_has_an_api_service(api: Api):
    path = "/apis/apiregistration.k8s.io/v1/apiservices"
    names = [each["metadata"]["name"] for each in (await api.get(path))["items"]]
    assert {"v1.", "v1.apps", "v1.apiextensions.k8s.io", "v2.autoscaling"} <= set(names)
    core = await api.get(f"{path}/v1.")
    assert core["spec"] == {"version": "v1", "groupPriorityMinimum": 18000, "versionPriority": 1}
    assert core["status"]["conditions"][0]["reason"] == "Local"
    await api.declare(make_crd())
    await api.wait_for_status(200, f"{path}/v1.ex.io")
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.wait_for_status(404, f"{path}/v1.ex.io")


async def test_the_automatic_api_service_of_a_crd_is_restored(api: Api):
    path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.ex.io"
    await api.declare(make_crd())
    await api.wait_for_status(200, path)
    await api.call("DELETE", path)
    await api.wait_for_status(200, path)

    service = await api.get(path)
    code, _ = await api.call("PUT", path, {**service, "spec": {**service["spec"], "versionPriority": 7}})
    assert code == 200
    async with asyncio.timeout(WAIT_S):
        while (await api.get(path))["spec"] != service["spec"]:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_an_api_service_wins_over_a_crd_until_it_is_deleted(api: Api):
    path = "/apis/apiregistration.k8s.io/v1/apiservices"
    spec = {"group": "ex.io", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10}
    spec["service"] = {"namespace": "default", "name": "missing"}
    await api.call("POST", path, {"metadata": {"name": "v1.ex.io"}, "spec": spec})
    await api.call("POST", CRDS, make_crd())
    await api.until("widgets.ex.io", lambda seen: condition(seen, "Established") == "True")
    await api.wait_for_status(503, "/apis/ex.io/v1/widgets")
    assert [each["version"] for each in (await api.get("/apis/ex.io"))["versions"]] == ["v1"]

    await api.call("DELETE", f"{path}/v1.ex.io")
    await api.wait_for_status(200, "/apis/ex.io/v1/widgets")
    await api.wait_for_status(200, f"{path}/v1.ex.io")


async def test_other_controllers_can_write_conditions(api: Api):
    made = await api.declare(make_crd())
    others = {"type": "Audited", "status": "True", "reason": "Test", "message": ""}
    made["status"]["conditions"].append(others)
    status, response = await api.call("PUT", f"{CRDS}/widgets.ex.io/status", made)
    assert (status, condition(response, "Audited")) == (200, "True")
    await api.patch(f"{CRDS}/widgets.ex.io/status", {"status": {"conditions": [others]}})
    crd = await api.until("widgets.ex.io", lambda seen: condition(seen, "Established") == "True")
    assert [each["type"] for each in crd["status"]["conditions"]] == ["Audited", "NamesAccepted", "Established"]
    assert (await api.call("GET", WIDGETS))[0] == 200
    status, response = await api.call(
        "PATCH",
        f"{CRDS}/widgets.ex.io/status",
        {"status": {"storedVersions": []}},
        Content_Type=MERGE,
    )
    assert (status, response["status"]["storedVersions"]) == (200, ["v1"])


async def test_a_crd_whose_status_cannot_be_written_does_not_delay_others(api: Api):
    rule = {
        "apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"], "operations": ["UPDATE"],
        "resources": ["customresourcedefinitions/status"], "resourceNames": ["apples.ex.io"],
    }  # fmt: skip
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    group = "/apis/admissionregistration.k8s.io/v1"
    await api.create(f"{group}/validatingadmissionpolicies", {"metadata": {"name": "p"}, "spec": policy})
    binding = {"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}}
    await api.create(f"{group}/validatingadmissionpolicybindings", binding)
    await api.create(CRDS, make_crd(plural="apples"))
    async with asyncio.timeout(WAIT_S):
        await api.declare(make_crd())
