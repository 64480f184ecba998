"""The table of all handlers of subresources and virtual resources."""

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
from apiserver.server.subresources.kubelets import Kubelets
from apiserver.server.upstreams import ServiceAddresses


def build_handlers(kubelets: Kubelets, addresses: ServiceAddresses, probes: component_statuses.Probes) -> Handlers:
    """Builds the handler table. `addresses` resolves Services."""
    return {
        **binding.HANDLERS,
        **eviction.HANDLERS,
        **reviews.HANDLERS,
        **scale.HANDLERS,
        **service_account_tokens.HANDLERS,
        **component_statuses.build_handlers(probes),
        **metrics.build_handlers(kubelets),
        **pod_streams.build_handlers(kubelets),
        **pod_logs.build_handlers(kubelets),
        **proxies.build_handlers(kubelets, addresses),
    }
