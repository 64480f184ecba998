"""ComponentStatus, for `kubectl get cs`: probes the scheduler, the controller manager and the store on each request.

Deprecated since Kubernetes 1.19, and not stored. kube-apiserver probes fixed ports of its own host, so it reports a
component that runs elsewhere as unhealthy. Likewise, this server knows only the components of its own cluster. The
messages are those of kube-apiserver 1.34.3, but a response does not wait for its timeouts of up to 20 s.

Upstream: pkg/registry/core/componentstatus.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import NamedTuple

from apiserver.errors import StatusError, not_found
from apiserver.objects.meta import Object
from apiserver.server.http import Handlers, Request, RequestTarget, Responder, Response, StoreHealth, parse_selection
from apiserver.server.registry import Registry
from apiserver.server.storage import Stored, encode_value

_STORE = "etcd-0"
"""The name of the whole store, however many members it has."""
_COMPONENTS = {"scheduler": ("scheduler", 10259), "controller-manager": ("controllers", 10257)}
"""For each other ComponentStatus, the component's name in the control API, and the port that kube-apiserver probes."""
_NAMES = (*_COMPONENTS, _STORE)
_HEALTHY = {"status": "True", "message": "ok"}


class Probes(NamedTuple):
    """The checks behind the statuses.

    Attributes:
        find_components: Returns "running" or "paused" for each component that is alive, by name. Raises StatusError.
    """

    check_store: Callable[[], Awaitable[StoreHealth]]
    find_components: Callable[[], Awaitable[Mapping[str, str]]]


async def _probe_store(probes: Probes) -> Object:
    health = await probes.check_store()
    if health.serves_reads:
        return _HEALTHY
    return {"status": "False", "error": "context deadline exceeded"}


async def _probe_component(probes: Probes, name: str, port: int) -> Object:
    try:
        states = await probes.find_components()
    except StatusError as error:
        return {"status": "Unknown", "error": str(error)}
    if states.get(name) == "running":
        return _HEALTHY
    address = f"127.0.0.1:{port}"
    if states.get(name) == "paused":
        reason = "net/http: TLS handshake timeout"
    else:
        reason = f"dial tcp {address}: connect: connection refused"
    return {"status": "False", "message": f'Get "https://{address}/healthz": {reason}'}


async def _read_status(probes: Probes, target: RequestTarget, name: str) -> Stored:
    if name == _STORE:
        outcome = await _probe_store(probes)
    else:
        outcome = await _probe_component(probes, *_COMPONENTS[name])
    obj: Object = {
        "kind": "ComponentStatus",
        "apiVersion": "v1",
        "metadata": {"name": name},
        "conditions": [{"type": "Healthy", **outcome}],
    }
    return Stored(f"{target.resource.storage_prefix}/{name}".encode(), encode_value(obj), 0)


async def get_status(probes: Probes, registry: Registry, request: Request, target: RequestTarget) -> Response:
    if target.name not in _NAMES:
        raise not_found("", "componentstatus", target.name)  # upstream uses the singular here
    return Responder(registry, request, target.resource).object(await _read_status(probes, target, target.name))


async def list_statuses(probes: Probes, registry: Registry, request: Request, target: RequestTarget) -> Response:
    accepts = parse_selection(target.resource, "", "", request.query).accepts
    statuses = [await _read_status(probes, target, name) for name in _NAMES]
    selected = [status for status in statuses if accepts is None or accepts(status)]
    return Responder(registry, request, target.resource).list(selected, {})


def build_handlers(probes: Probes) -> Handlers:
    return {"componentstatuses": {"get": partial(get_status, probes), "list": partial(list_statuses, probes)}}
