"""ComponentStatus, for `kubectl get cs`: always reports the scheduler, controller manager and store healthy.

Deprecated since Kubernetes 1.19, and not stored. /readyz shows the real state.

Upstream: pkg/registry/core/componentstatus.
"""

from __future__ import annotations

from apiserver.errors import not_found
from apiserver.objects.meta import Object
from apiserver.server.http import Handlers, Request, RequestTarget, Responder, Response
from apiserver.server.registry import Registry
from apiserver.server.storage import Stored, encode_value

_COMPONENTS = ("scheduler", "controller-manager", "etcd-0")


def _status(name: str) -> Stored:
    obj: Object = {
        "kind": "ComponentStatus",
        "apiVersion": "v1",
        "metadata": {"name": name},
        "conditions": [{"type": "Healthy", "status": "True", "message": "ok"}],
    }
    return Stored(name.encode(), encode_value(obj), 0)


async def get_status(registry: Registry, request: Request, target: RequestTarget) -> Response:
    if target.name not in _COMPONENTS:
        raise not_found("", target.resource.plural, target.name)
    return Responder(registry, request, target.resource).object(_status(target.name))


async def list_statuses(registry: Registry, request: Request, target: RequestTarget) -> Response:
    responder = Responder(registry, request, target.resource)
    return responder.list([_status(name) for name in _COMPONENTS], {})


HANDLERS: Handlers = {"componentstatuses": {"get": get_status, "list": list_statuses}}
