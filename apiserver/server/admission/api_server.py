"""ApiServerAddresses admission plugin: only administrators may change the endpoints of default/kubernetes.

Unlike other endpoints, these may have loopback addresses, because the API server may listen on loopback. Without this
plugin, the namespace owner could use the Service to reach any process on the API server's host, such as the
store.
"""

from __future__ import annotations

from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep, reject
from apiserver.server.auth import is_superuser

_ADDRESSES = ("endpoints", "ports", "subsets")


async def _check(attributes: Attributes) -> None:
    if (attributes.namespace, attributes.name) != ("default", "kubernetes") or is_superuser(attributes.options.user):
        return
    old = attributes.old or {}
    if any(attributes.obj.get(field) != old.get(field) for field in _ADDRESSES):
        raise reject(attributes, "only administrators may change the addresses of the API server")


API_SERVER_ADDRESSES = Plugin(
    "ApiServerAddresses",
    validate=(PluginStep(_check, (CREATE, UPDATE), ("endpoints", "endpointslices.discovery.k8s.io")),),
)
