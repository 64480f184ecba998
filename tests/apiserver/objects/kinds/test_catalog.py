"""The catalog of all resources, and the discovery documents that are built from it."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.kinds.builtin import BUILTIN, catalog, catalog_of
from apiserver.objects.kinds.catalogs import GROUPS, Catalog
from apiserver.objects.kinds.documents.discovery import (
    aggregated_discovery,
    api_group_list,
    api_versions,
    find_api_group,
    find_api_resource_list,
)
from apiserver.objects.kinds.schemas import find_type


def test_resources_are_found_by_plural_and_by_kind():
    pods = catalog.find("", "v1", "pods")
    assert pods is not None
    assert catalog.find_kind("", "v1", "Pod") is pods
    assert catalog.find("apps", "v1", "pods") is None
    assert catalog.find_kind("", "v2", "Pod") is None
    assert (pods.api_version, pods.list_kind) == ("v1", "PodList")


def test_a_view_is_stored_by_its_hub_in_the_same_catalog():
    older = catalog_of("1.34")
    view, hub = (older.builtin("autoscaling", version, "horizontalpodautoscalers") for version in ("v1", "v2"))
    assert view.stored is hub  # known without the module of the kind
    assert view.hub is not None  # from the module
    assert (view.hub.resource, view.stored, view.kubernetes_version) == (hub, hub, "1.34")


def test_groups_are_sorted_as_in_kubernetes():
    groups = [group for group, _ in catalog.groups()]
    assert groups == [group for group in GROUPS if group in groups]


def test_two_resources_cannot_have_the_same_name():
    with pytest.raises(ValueError, match="same name"):
        Catalog([*BUILTIN, BUILTIN[0]])


def test_storage_prefixes_equal_those_of_kubernetes():
    stored = [resource for resource in BUILTIN if resource.hub is None and not resource.is_virtual]
    prefixes = {resource.plural: resource.storage_prefix for resource in stored}
    assert prefixes["nodes"] == "/registry/minions"
    assert prefixes["services"] == "/registry/services/specs"
    assert prefixes["endpoints"] == "/registry/services/endpoints"
    assert prefixes["replicationcontrollers"] == "/registry/controllers"
    assert prefixes["ingresses"] == "/registry/ingress"
    crds = "/registry/apiextensions.k8s.io/customresourcedefinitions"
    assert prefixes["customresourcedefinitions"] == crds
    assert len(set(prefixes.values())) == len(prefixes) == len(stored)


@pytest.mark.parametrize("resource", BUILTIN, ids=lambda resource: resource.plural)
def test_declarations_are_consistent(resource: Any):
    assert resource.schema.fields.keys() >= {"apiVersion", "kind", "metadata"}
    assert resource.has_status == (resource.find_subresource("status") is not None)
    assert (resource.scale is not None) == (resource.find_subresource("scale") is not None)
    cells = resource.row({"metadata": {"name": "x"}}, 0.0)
    assert len(cells) == len(resource.columns) + (resource.kind == "IPAddress")  # its age has no column
    assert "x" in cells


def test_unknown_types_raise_key_error():
    with pytest.raises(KeyError):
        find_type("extensions.v1beta1.Ingress")


# Legacy discovery -----------------------------------------------------------------------------------------------------


def test_root_documents():
    assert api_versions(catalog, "127.0.0.1:6443") == {
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1:6443"}],
    }
    apps = find_api_group(catalog, "apps")
    assert apps == {
        "kind": "APIGroup",
        "apiVersion": "v1",
        "name": "apps",
        "versions": [{"groupVersion": "apps/v1", "version": "v1"}],
        "preferredVersion": {"groupVersion": "apps/v1", "version": "v1"},
    }
    groups = api_group_list(catalog)
    assert groups["kind"] == "APIGroupList"
    assert [group["name"] for group in groups["groups"]][:2] == ["apiregistration.k8s.io", "apps"]
    assert find_api_group(catalog, "none.io") is None
    assert find_api_group(catalog, "") is None


def test_resource_lists():
    core = find_api_resource_list(catalog, "", "v1")
    assert core is not None
    assert core["groupVersion"] == "v1"
    assert "apiVersion" not in core  # as in Kubernetes
    listed = {entry["name"]: entry for entry in core["resources"]}
    assert listed["pods"] == {
        "name": "pods",
        "singularName": "pod",
        "namespaced": True,
        "kind": "Pod",
        "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
        "shortNames": ["po"],
        "categories": ["all"],
        "storageVersionHash": "xPOwRZ+Yhw8=",
    }
    assert "storageVersionHash" not in listed["bindings"]
    assert listed["pods/eviction"] == {
        "name": "pods/eviction",
        "singularName": "",
        "namespaced": True,
        "kind": "Eviction",
        "verbs": ["create"],
        "group": "policy",
        "version": "v1",
    }
    names = [entry["name"] for entry in core["resources"]]
    assert names == sorted(names)
    assert find_api_resource_list(catalog, "none.io", "v1") is None


# Aggregated discovery -------------------------------------------------------------------------------------------------


def test_aggregated_discovery():
    core = aggregated_discovery(catalog, core=True)
    assert core["kind"] == "APIGroupDiscoveryList"
    (group,) = core["items"]
    assert group["metadata"] == {}
    (version,) = group["versions"]
    assert (version["version"], version["freshness"]) == ("v1", "Current")
    (namespaces,) = [entry for entry in version["resources"] if entry["resource"] == "namespaces"]
    assert namespaces == {
        "resource": "namespaces",
        "responseKind": {"group": "", "version": "", "kind": "Namespace"},
        "scope": "Cluster",
        "singularResource": "namespace",
        "verbs": ["create", "delete", "get", "list", "patch", "update", "watch"],
        "shortNames": ["ns"],
        "subresources": [
            {
                "subresource": "finalize",
                "responseKind": {"group": "", "version": "", "kind": "Namespace"},
                "verbs": ["update"],
            },
            {
                "subresource": "status",
                "responseKind": {"group": "", "version": "", "kind": "Namespace"},
                "verbs": ["get", "patch", "update"],
            },
        ],
    }
    others = aggregated_discovery(catalog, core=False)
    assert [item["metadata"]["name"] for item in others["items"]] == [group for group, _ in catalog.groups()][1:]
