"""The rules of every `label_selector`, and the names that could be mistaken for others.

- None is the same as no selector.
- With a selector, a method that returns objects returns a list, even if only one object matches.
- The methods of a cluster, but not the client, reject a selector if all of it is TYPE/NAME, and the cluster serves TYPE.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest

from apiserver import AsyncLocalCluster, AsyncNode, AsyncOperator, AsyncPods, LocalCluster, Node, Operator, Pods
from apiserver.client import Client, wait_for, watch_objects
from apiserver.errors import StatusError
from apiserver.nodes.simulated import Fleet, PodSelection
from apiserver.testing.commands.label_selectors import reject_reference
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.real.cluster import AsyncRealCluster, RealCluster
from tests.helpers import builders
from tests.helpers.signatures import list_methods

CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "sites.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "sites", "kind": "Site"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}


def site(name: str, **fields: object) -> dict[str, Any]:
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": name}, **fields}


@pytest.fixture(scope="module")
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, controllers=None, scheduler=None, time="manual") as cluster:
        cluster.apply(CRD)
        cluster.create([builders.deployment("web"), builders.service("front", selector={"tier": "front"})])
        cluster.patch("deployment/web", {"metadata": {"labels": {"only": "this"}}})
        expression = {"key": "site", "operator": "In", "values": ["a", "b"]}
        cluster.create(site("blog", spec={"selector": {"matchExpressions": [expression]}}), namespace="kube-public")
        cluster.create([site("scaled", status={"selector": "site=scaled"}), site("odd", spec={"selector": [1]})])
        cluster.create(site("styled", spec={"selector": "#main .title"}))
        yield cluster


# -- None, and the shape of the result ----------------------------------------------------------------------------------


def list_functions_with_selector() -> list[Callable[..., Any]]:
    classes = (LocalCluster, AsyncLocalCluster, RealCluster, AsyncRealCluster, ObjectCommands, Client, Fleet)
    methods = [method for cls in classes for method in list_methods(cls).values()]
    functions = dict.fromkeys([*methods, wait_for, watch_objects])
    return [function for function in functions if "label_selector" in inspect.signature(function).parameters]


@pytest.mark.parametrize("function", list_functions_with_selector(), ids=lambda function: function.__qualname__)
def test_every_public_selector_defaults_to_none(function: Callable[..., Any]):
    parameter = inspect.signature(function).parameters["label_selector"]
    assert parameter.annotation == "str | None"
    assert parameter.default is None


RETURN_OBJECTS = {"patch": [{"spec": {"paused": True}}], "set_status": [{"replicas": 0}], "wait": []}
"""The methods that name one object or select several, and return them. Each has its arguments after the reference."""


def test_each_method_with_a_selector_is_tested():
    names = {function.__name__ for function in list_functions_with_selector() if "Cluster." in function.__qualname__}
    assert names == {*RETURN_OBJECTS, "scale", "delete", "list", "pods"}


@pytest.mark.parametrize("is_blocking", [True, False])
@pytest.mark.parametrize("method", RETURN_OBJECTS)
async def test_a_selector_gives_a_list_and_none_gives_one_object(kube: LocalCluster, method: str, is_blocking: bool):
    async def call(reference: str, label_selector: str | None) -> Any:
        function = getattr(kube if is_blocking else kube.aio, method)
        result = function(reference, *RETURN_OBJECTS[method], label_selector=label_selector)
        return result if is_blocking else await result

    one = await call("deployment/web", None)
    assert one["kind"] == "Deployment"
    selected = await call("deployments", "only=this")
    assert type(selected) is list
    assert [obj["metadata"]["uid"] for obj in selected] == [one["metadata"]["uid"]]


def test_none_is_no_selector_for_the_other_methods(kube: LocalCluster):
    assert kube.list("sites", label_selector=None) == kube.list("sites") != []
    assert repr(kube.pods(label_selector=None)) == repr(kube.pods())
    kube.create(builders.deployment("other"))
    kube.scale("deployment/other", 7, label_selector=None)
    assert kube.get("deployment/other")["spec"]["replicas"] == 7
    kube.delete("deployment/other", label_selector=None)
    assert [obj["metadata"]["name"] for obj in kube.list("deployments")] == ["web"]


@pytest.mark.parametrize(("method", "arguments"), [*RETURN_OBJECTS.items(), ("scale", [0]), ("delete", [])])
def test_none_never_selects_all_objects_for_a_change(kube: LocalCluster, method: str, arguments: list[object]):
    with pytest.raises(ValueError, match="expected TYPE/NAME"):
        getattr(kube, method)("deployments", *arguments, label_selector=None)


async def test_the_client_sends_no_selector_for_none(kube: LocalCluster):
    async with kube.client() as client:
        objects, _ = await client.list_all("example.com/v1/sites", label_selector=None)
    assert len(objects) == 4


# -- a selector that names an object ------------------------------------------------------------------------------------

WEB = 'for the pods of this Deployment, pass label_selector="app=web", namespace="default"'
NO_SELECTOR = 'by their labels, as "app=web" does'
REFERENCES = [
    ("deployment/web", "", WEB),
    ("deployments/web", "default", WEB),
    ("deploy/web", "", WEB),
    ("Deployment/web", "", WEB),
    ("deployments.apps/web", "", WEB),
    ("deployments.v1.apps/web", "", WEB),
    (" deployment/web ", "", WEB),
    ("svc/front", "", 'pass label_selector="tier=front", namespace="default"'),
    ("site/blog", "", 'pass label_selector="site in (a,b)", namespace="kube-public"'),
    ("sites.example.com/scaled", "", 'pass label_selector="site=scaled", namespace="default"'),
    ("pod/web-0", "", 'pass name="web-0"'),
    ("po/web-*", "", 'pass name="web-*"'),
    ("deployment/web", "kube-public", NO_SELECTOR),
    ("deployment/missing", "", NO_SELECTOR),
    ("site/odd", "", NO_SELECTOR),
    ("site/styled", "", NO_SELECTOR),
    ("node/node-0", "default", NO_SELECTOR),
    ("tokenreview/a", "", NO_SELECTOR),
]
SELECTORS = [
    "app=web",
    "deployment",
    "service/name=web",
    "service/name!=web",
    "service/name in (web)",
    "!service/name",
    "service/name,app",
    "example.com/team",
    "widget/blue",
    "statefulset.kubernetes.io/pod-name",
]
ENTRANCES = ["blocking", "asynchronous", "rule file"]


async def select_pods(kube: LocalCluster, entrance: str, label_selector: str, namespace: str = "") -> None:
    if entrance == "blocking":
        kube.pods(label_selector=label_selector, namespace=namespace)
    elif entrance == "asynchronous":  # From another event loop, the first method of the selection does the check.
        rule = await kube.aio.pods(label_selector=label_selector, namespace=namespace).hold(optional=True)
        await rule.end()
    else:
        async with kube.client() as client:
            await reject_reference(client, label_selector, namespace)


@pytest.mark.parametrize("entrance", ENTRANCES)
async def test_a_selector_of_pods_must_not_name_an_object(kube: LocalCluster, entrance: str):
    for label_selector, namespace, advice in REFERENCES:
        with pytest.raises(ValueError, match="names an object") as rejected:
            await select_pods(kube, entrance, label_selector, namespace)
        assert str(rejected.value).endswith(advice)
    for label_selector in SELECTORS:
        await select_pods(kube, entrance, label_selector)


async def test_a_cluster_in_the_callers_loop_rejects_it_at_once():
    async with AsyncLocalCluster(nodes=1, controllers=None, scheduler=None) as cluster:
        await cluster.create(builders.deployment("web"))
        with pytest.raises(ValueError, match=WEB):
            cluster.pods("deployment/web")


COMMANDS = {**RETURN_OBJECTS, "wait": ["deleted"], "scale": [0], "delete": [], "list": []}
"""The other methods with a selector, with their arguments after the resource."""


@pytest.mark.parametrize("method", COMMANDS)
def test_no_method_accepts_a_selector_that_names_an_object(kube: LocalCluster, method: str):
    call = partial(getattr(kube, method), "pods", *COMMANDS[method])
    for label_selector, namespace, advice in REFERENCES:
        with pytest.raises(ValueError, match="names an object") as rejected:
            call(label_selector=label_selector, namespace=namespace or "default")
        if advice.startswith("pass name="):  # only `pods` has that argument
            assert f'pass "{label_selector}" as the reference' in str(rejected.value)
        elif "kube-public" not in advice:
            assert str(rejected.value).endswith(advice)
    for label_selector in SELECTORS:  # the cluster has no pods
        must_match = method in ("patch", "set_status", "scale")
        with pytest.raises(ValueError, match="no pods match") if must_match else nullcontext():
            call(label_selector=label_selector)


@pytest.mark.parametrize(
    ("label_selector", "advice"),
    [("deploy/web", 'pass "deploy/web" as the reference'), ("svc/front", NO_SELECTOR), ("pod/web-0", NO_SELECTOR)],
)
def test_the_advice_is_about_pods_only_if_pods_are_selected(kube: LocalCluster, label_selector: str, advice: str):
    with pytest.raises(ValueError, match=advice):
        kube.list("deployments", label_selector=label_selector)


def test_the_error_says_how_to_select_by_a_label_whose_prefix_is_a_resource(kube: LocalCluster):
    key = "sites.example.com/owner"  # like workflows.argoproj.io/workflow, which Argo puts on its pods
    kube.create(builders.deployment("owned"))
    kube.patch("deployment/owned", {"metadata": {"labels": {key: "blog"}}})
    for select in (kube.pods, partial(kube.list, "deployments"), partial(kube.list, "sites")):
        with pytest.raises(ValueError, match=f'If it is the key of a label, write it twice: "{key},{key}"'):
            select(label_selector=key)
    kube.pods(f"{key},{key}")
    assert len(kube.list("deployments", label_selector=f"{key},{key}")) == 1
    kube.delete("deployment/owned")


@pytest.mark.parametrize("reference", ["deployment.apps/wbe", "ingress.networking.k8s.io/wbe"])
def test_a_misspelled_built_in_object_is_not_taken_for_the_key_of_a_label(kube: LocalCluster, reference: str):
    with pytest.raises(ValueError, match='as "app=web" does$'):
        kube.pods(reference)


async def test_a_selector_of_another_form_costs_no_request():
    for label_selector in (None, "", "app=web", "service/name=web", "!service/name"):
        await reject_reference(Mock(spec=[]), label_selector, "")  # this client has no method


async def test_the_client_passes_such_a_selector_to_the_server(kube: LocalCluster):
    async with kube.client() as client:
        objects, _ = await client.list_all("pods", label_selector="deployment/web")
    assert objects == []


# -- numbers and names that could be mistaken ---------------------------------------------------------------------------


@pytest.mark.parametrize("prefix", ["service", "services", "svc"])
async def test_the_prefix_of_a_routed_service_is_a_namespace_and_not_a_type(kube: LocalCluster, prefix: str):
    url = "http://127.0.0.1:1"
    with pytest.raises(ValueError, match='expected NAMESPACE/NAME, such as "default/web"'):
        kube.route_service(f"{prefix}/web", url)

    kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": prefix}})
    kube.route_service(f"{prefix}/web", url)
    async with kube.client() as client:
        with pytest.raises(StatusError) as failed:
            await client.raw(f"/api/v1/namespaces/{prefix}/services/web:80/proxy/")
    assert failed.value.code == 503  # nothing listens at the URL; without a route, the Service would not be found


@pytest.mark.parametrize("cls", [Pods, AsyncPods, PodSelection])
@pytest.mark.parametrize("rule", ["fail", "finish", "handle_term", "evict", "crash_loop"])
def test_an_exit_code_and_seconds_need_their_keywords(cls: type, rule: str):
    parameters = inspect.signature(getattr(cls, rule)).parameters
    kinds = {parameters[name].kind for name in ("exit_code", "seconds") if name in parameters}
    assert kinds == {inspect.Parameter.KEYWORD_ONLY}


@pytest.mark.parametrize(
    ("classes", "name", "misleading_name"),
    [
        ((Operator, AsyncOperator), "close", "stop"),
        ((LocalCluster, AsyncLocalCluster), "route_service", "service"),
        ((Node, AsyncNode), "set_devices", "devices"),
    ],
)
def test_a_member_has_one_name(classes: tuple[type, ...], name: str, misleading_name: str):
    for cls in classes:
        assert hasattr(cls, name)
        assert not hasattr(cls, misleading_name)


async def test_a_misspelled_argument_is_not_taken_for_a_field_of_the_request(kube: LocalCluster):
    with pytest.raises(TypeError, match="retry_after"):
        kube.fail(429, retry_after=1)
    with pytest.raises(TypeError, match="retry_after"):
        await kube.aio.fail(429, retry_after=1)
    with pytest.raises(TypeError, match="selector"):
        kube.pods(selector="app=web")
