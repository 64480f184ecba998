"""Subresources and virtual resources that do more than read and write a stored object.

Each module has a table of handlers by name and verb. `build_handlers` returns them all. The server passes them to the HTTP
pipeline, which handles everything else itself.

Upstream: the subresource REST storages in pkg/registry.
"""

from apiserver.server.http import Handlers
from apiserver.server.subresources import (
    binding,
    component_statuses,
    eviction,
    metrics,
    pod_logs,
    pod_streams,
    proxies,
    reviews,
    scale,
    service_account_tokens,
)
from apiserver.server.subresources.kubelets import Kubelets, kubelet_socket_path
from apiserver.server.upstreams import ServiceAddresses


def build_handlers(kubelets: Kubelets, addresses: ServiceAddresses) -> Handlers:
    """Builds the handler table. `addresses` resolves Services."""
    return {
        **binding.HANDLERS,
        **component_statuses.HANDLERS,
        **eviction.HANDLERS,
        **reviews.HANDLERS,
        **scale.HANDLERS,
        **service_account_tokens.HANDLERS,
        **metrics.build_handlers(kubelets),
        **pod_streams.build_handlers(kubelets),
        **pod_logs.build_handlers(kubelets),
        **proxies.build_handlers(kubelets, addresses),
    }
