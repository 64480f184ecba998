"""Serves the beta APIs of features/beta_apis.py as views of v1.

The objects are stored as v1 even in a Kubernetes version that does not serve v1 yet, so they survive an upgrade.

Upstream: the storage providers in pkg/registry, and apiserver/pkg/endpoints/deprecation.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from apiserver.features import BetaApi
from apiserver.objects.kinds import builtin
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import HubConversion, Resource
from apiserver.objects.meta import Object

_UNCONDITIONAL_IN_BETA = ("DeviceTaintRule",)
"""The kinds whose updates need a resourceVersion only in v1."""


def add_beta_versions(catalog: Catalog, apis: Iterable[BetaApi], kubernetes_version: str) -> Catalog:
    """Returns the catalog of a Kubernetes version with the resources of these beta APIs."""
    views, hidden_hubs = [], []
    for api in apis:
        for plural in api.resources.split():
            hub = catalog.find(api.group, "v1", plural)
            if hub is None:
                newest = builtin.load_resource(builtin.catalog.builtin(api.group, "v1", plural))
                hub = replace(newest, kubernetes_version=kubernetes_version)
                hidden_hubs.append(hub)
            views.append(_build_view(api, builtin.load_resource(hub)))
    return catalog.with_views(views, hidden_hubs)


def _build_view(api: BetaApi, hub: Resource) -> Resource:
    return replace(
        hub,
        version=api.version,
        schema_name=hub.schema_name.replace(".v1.", f".{api.version}."),
        hub=HubConversion(hub, partial(_with_version, hub.api_version), partial(_with_version, api.api_version)),
        unconditional_update=hub.unconditional_update or hub.kind in _UNCONDITIONAL_IN_BETA,
        deprecation=_describe_deprecation(api, hub),
    )


def _describe_deprecation(api: BetaApi, hub: Resource) -> str:
    if hub.kubernetes_version < api.deprecated:
        return ""
    warning = (
        f"{api.api_version} {hub.kind} is deprecated in v{api.deprecated}+, unavailable in v{api.releases.removed}+"
    )
    if api.recommends_v1:
        warning += f"; use {hub.api_version} {hub.kind}"
    return warning


def _with_version(api_version: str, obj: Object) -> Object:
    return obj | {"apiVersion": api_version}
