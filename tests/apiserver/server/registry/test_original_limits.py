"""The sizes of objects, and the responses for what cannot be served. The expected values are those of kube-apiserver 1.34.3."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Any

import aiohttp
import pytest

from apiserver import LocalCluster, StatusError
from apiserver.client import Object
from tests.apiserver.cluster.conftest import kube as kube

DOWN = {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1/convert"}}


def crd(*versions: str, **spec: Any) -> Object:
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"text": {"type": "string"}}}}
    spec["versions"] = [
        {"name": name, "served": True, "storage": name == versions[-1], "schema": schema} for name in versions
    ]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "sites.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": "sites", "kind": "Site"}, **spec},
    }


def site(text: str = "") -> Object:
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "text": text}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(time="manual", nodes=0, apply=[crd("v1")]) as cluster:
        yield cluster


async def get(kube: LocalCluster, path: str) -> tuple[int, str]:
    async with aiohttp.ClientSession() as session, session.get(f"{kube.url}{path}") as response:
        return response.status, response.content_type


def test_a_custom_resource_counts_with_the_escapes_of_go(kube):
    """The limit was at 262,097 such characters."""
    with pytest.raises(StatusError, match="etcdserver: request is too large"):
        kube.create(site("&" * 262_200))
    kube.create(site("<" * 262_000))
    assert kube.get("site/a")["text"] == "<" * 262_000


@pytest.mark.parametrize(("character", "count"), [('"', 800_000), ("<", 270_000)], ids=["quotes", "escapes of Go"])
def test_a_crd_counts_in_json(kube, character, count):
    """Each of these CRDs would fit in protobuf."""
    large = crd("v1", group="large.example.com")
    large["metadata"]["name"] = "sites.large.example.com"
    large["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["description"] = character * count
    with pytest.raises(StatusError, match="etcdserver: request is too large"):
        kube.create(large)


def test_a_builtin_object_counts_in_protobuf(kube):
    data = {"a": base64.b64encode(bytes(1_048_000)).decode()}
    metadata = {"name": "a", "annotations": {"a": "x" * 250_000}}
    kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})
    kube.patch("secret/a", {"metadata": {"labels": {"patched": "yes"}}})
    assert kube.wait("secrets", label_selector="patched=yes")[0]["data"] == data
    assert [change.action for change in kube.history("secret/a")] == ["created", "changed"]
    kube.restore(kube.snapshot())
    assert kube.get("secret/a")["data"] == data
    kube.delete("secret/a")


def test_raw_data_is_rejected_rather_than_changed_to_fit(kube):
    """Our protobuf would not keep the text of the data, on which its immutability depends."""
    metadata = {"name": "a", "annotations": {"a": '"' * 250_000}}
    revision = {"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "revision": 1}
    with pytest.raises(StatusError, match="etcdserver: request is too large"):
        kube.create(revision | {"data": {"a": "x" * 1_200_000}})


@pytest.mark.parametrize(
    ("path", "content_type"),
    [
        ("/apis/example.com/v1/gadgets", "text/plain"),
        ("/apis/example.com/v9", "text/plain"),
        ("/apis/extensions/v1beta1/ingresses", "text/plain"),
        ("/apis/apps/v1beta1/deployments", "application/json"),
        ("/apis/apps/v9", "application/json"),
        ("/api/v2/pods", "application/json"),
    ],
)
async def test_the_group_decides_the_form_of_a_404(kube, path, content_type):
    assert await get(kube, path) == (404, content_type)


async def test_requests_that_need_the_cache_get_429_while_the_conversion_fails(kube):
    kube.create(site())
    kube.apply(crd("v1", "v2", conversion={"strategy": "Webhook", "webhook": DOWN}))
    expected = {
        "v2/sites": 429,
        "v2/sites?watch=1": 429,
        "v2/sites?limit=5&labelSelector=a": 429,
        "v2/sites?limit=5": 500,
        "v2/sites/a": 500,
        "v1/sites": 200,
    }
    assert {path: (await get(kube, f"/apis/example.com/{path}"))[0] for path in expected} == expected
    kube.apply(crd("v1", "v2", conversion={"strategy": "None"}))
    assert (await get(kube, "/apis/example.com/v2/sites"))[0] == 200
