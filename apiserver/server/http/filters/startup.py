"""Imitates a kube-apiserver that accepts requests, but has not read its CRDs yet (`Request.is_during_startup`).

It responds with 503 instead of 404, so that no client concludes that its objects are gone. Discovery has no such protection:
it succeeds, without the groups of the CRDs.

Upstream: apiserver/pkg/util/notfoundhandler.
"""

from __future__ import annotations

from apiserver.errors import StatusError
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.server.http.requests import Request

NOT_INSTALLED = "the request has been made before all known HTTP paths have been installed, please try again"


def check_installed(request: Request, catalog: Catalog) -> None:
    """Raises ServiceUnavailable for a path in an API group that is not built in."""
    match request.segments:
        case ["apis", group, *_] if all(resource.is_custom for resource in catalog.resources(group)):
            raise StatusError(503, "ServiceUnavailable", NOT_INSTALLED, {"retryAfterSeconds": 5})


def without_custom_resources(catalog: Catalog) -> Catalog:
    return catalog.without([resource for resource in catalog.resources() if resource.is_custom])
