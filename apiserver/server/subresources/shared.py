"""Helpers shared by several subresources: success responses, pod conditions, and admission of CONNECT requests."""

from __future__ import annotations

from apiserver.objects.meta import Object, set_condition
from apiserver.server.http import Request, RequestTarget, Response, object_response
from apiserver.server.registry import Registry, WriteOptions


def created_response(request: Request) -> Response:
    """The Status response to a binding or an eviction."""
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}
    return object_response(request, status, 201)


def set_true(pod: Object, kind: str, now: str, *, reason: str = "", message: str = "") -> None:
    """Sets a condition of the pod's status to True."""
    status = pod.setdefault("status", {})
    condition: Object = {"type": kind, "status": "True", "lastProbeTime": None}
    if reason:
        condition |= {"reason": reason, "message": message}
    if status.get("observedGeneration"):
        condition["observedGeneration"] = pod["metadata"].get("generation", 0)
    set_condition(status, condition, now)


async def admit_connection(registry: Registry, request: Request, target: RequestTarget, fields: Object) -> None:
    """Runs admission for exec, attach, port-forward and proxy requests (operation CONNECT).

    fields: the fields of the request's options object, such as PodExecOptions. Raises the StatusError of a plugin that denies it.
    """
    resource, subresource = target.resource, target.subresource
    part = resource.find_subresource(subresource)
    assert part is not None
    options = WriteOptions(user=request.user, warn=request.warnings.append, annotations=request.annotations)
    wanted = {"kind": part.kind, "apiVersion": "v1", **fields}
    await registry.admit("CONNECT", resource, target.namespace, target.name, subresource, wanted, options)
