"""Discovery documents that include the resources of aggregated API servers."""

from __future__ import annotations

import pytest

from apiserver.server.aggregation.documents import (
    Extension,
    add_discovery,
    add_groups,
    find_openapi_url,
    read_openapi,
    read_resources,
)

PRIORITIES = {"apps": 17000, "shop.example.com": 1000, "metrics.example.com": 100}
KIND = {"kind": "Order", "namespaced": True, "verbs": ["get"]}
EXTENSIONS = [
    Extension("metrics.example.com", "v1", 10, None),
    Extension("shop.example.com", "v1", 10, [{"name": "orders", **KIND}, {"name": "orders/status", **KIND}]),
    Extension("shop.example.com", "v2", 20, [{"name": "pods/visits", **KIND}]),
]


def test_groups_and_versions_are_ordered_by_priority():
    own = {"groups": [{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]}]}
    groups = add_groups(own, EXTENSIONS, PRIORITIES)["groups"]
    assert [group["name"] for group in groups] == ["apps", "shop.example.com", "metrics.example.com"]
    assert [each["version"] for each in groups[1]["versions"]] == ["v2", "v1"]
    assert groups[1]["preferredVersion"] == {"groupVersion": "shop.example.com/v2", "version": "v2"}


def test_subresources_are_nested_and_unreadable_versions_are_stale():
    _, shop, metrics = add_discovery({"items": [{"metadata": {"name": "apps"}}]}, EXTENSIONS, PRIORITIES)["items"]
    assert metrics["versions"] == [{"version": "v1", "freshness": "Stale"}]
    (visits,), (orders,) = (version["resources"] for version in shop["versions"])
    assert (orders["resource"], [each["subresource"] for each in orders["subresources"]]) == ("orders", ["status"])
    assert (visits["resource"], [each["subresource"] for each in visits["subresources"]]) == ("pods", ["visits"])


@pytest.mark.parametrize(
    "document", [None, [], "text", {"resources": 1}, {"resources": [1]}, {"resources": [{"name": 1}]}]
)
def test_malformed_documents_are_ignored(document):
    assert read_resources(document) is None
    assert find_openapi_url(document, "apis/a/v1") == ""


@pytest.mark.parametrize("schema", [None, {"type": ["string", "null"]}, {"properties": {"a": 5}}])
def test_documents_that_some_clients_could_not_read_are_left_out(schema):
    document = {"swagger": "2.0", "paths": {}, "definitions": {"a": {"type": "object"}}}
    assert read_openapi(document) == document
    assert read_openapi({**document, "definitions": {"a": schema}}) is None
