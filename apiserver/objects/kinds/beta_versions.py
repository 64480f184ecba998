"""The one beta version that can be served: MutatingAdmissionPolicy and its binding in admissionregistration.k8s.io/v1beta1.

Before Kubernetes 1.36 it is their only version, so test suites enable it. It has the same fields as v1, and is a view of
v1 here. Before 1.36 the objects are also stored as v1, which is not served then, so they survive an upgrade.

Upstream: pkg/registry/admissionregistration/rest.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from apiserver.objects.kinds import builtin
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import HubConversion
from apiserver.objects.meta import Object

GATE = "MutatingAdmissionPolicy"
GROUP, VERSION = "admissionregistration.k8s.io", "v1beta1"
_PLURALS = ("mutatingadmissionpolicies", "mutatingadmissionpolicybindings")


def add_beta_versions(catalog: Catalog, kubernetes_version: str) -> Catalog:
    """Returns the catalog of a Kubernetes version with the beta resources."""
    views, hidden_hubs = [], []
    for plural in _PLURALS:
        hub = catalog.find(GROUP, "v1", plural)
        if hub is None:
            newest = builtin.load_resource(builtin.catalog.builtin(GROUP, "v1", plural))
            hub = replace(newest, kubernetes_version=kubernetes_version)
            hidden_hubs.append(hub)
        conversion = HubConversion(hub, partial(_with_version, "v1"), partial(_with_version, VERSION))
        schema_name = hub.schema_name.replace(".v1.", f".{VERSION}.")
        views.append(replace(builtin.load_resource(hub), version=VERSION, schema_name=schema_name, hub=conversion))
    return Catalog((*catalog.resources(), *views), hidden_hubs)


def _with_version(version: str, obj: Object) -> Object:
    return obj | {"apiVersion": f"{GROUP}/{version}"}
