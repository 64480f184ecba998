"""The binding subresource assigns a pod to a node, once: POST pods/NAME/binding, or POST bindings.

Upstream: pkg/registry/core/pod/storage (BindingREST) and pkg/apis/core/validation.
"""

from __future__ import annotations

from apiserver.errors import bad_request, conflict, invalid
from apiserver.features import is_enabled
from apiserver.objects.meta import Object, check_dns1123_subdomain, format_time, missing, not_supported
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.http import Handlers, Request, RequestTarget, Response, read_subresource_body, write_options
from apiserver.server.registry import Registry, Write, check_identity, check_namespace
from apiserver.server.subresources.shared import created_response, set_condition_true


async def post_binding_by_name(registry: Registry, request: Request, target: RequestTarget) -> Response:
    pods = registry.catalog.builtin("", "v1", "pods")
    return await post_binding(registry, request, RequestTarget(pods, target.namespace, ""))


async def post_binding(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Assigns a pod to a node. If `target` has no name, the body names the pod. Raises Conflict, BadRequest or Invalid."""
    options = write_options(request, "CreateOptions")
    binding = await read_subresource_body(request, "core.v1.Binding", "", options.field_validation)
    check_namespace(binding.get("metadata") or {}, target.namespace)
    sent = binding.get("metadata") or {}
    name = target.name or sent.get("name")
    if not name:
        raise bad_request("name must be provided")
    if sent.get("name") != name:
        raise bad_request("name in URL does not match name in Binding object")
    await registry.admit("CREATE", target.resource, target.namespace, name, "binding", binding, options.write)
    node = binding.get("target") or {}
    causes = []
    if node.get("kind") not in ("Node", "", None):
        causes.append(not_supported("target.kind", node["kind"], ("Node", "<empty>")))
    if not node.get("name"):
        causes.append(missing("target.name"))
    if causes:
        raise invalid("", "Binding", name, causes)

    def assign(pod: Object) -> Object:
        metadata, spec = dict(pod["metadata"]), pod["spec"]
        check_identity(target.resource, {"metadata": sent}, pod, is_replaced=True)
        if metadata.get("deletionTimestamp"):
            raise conflict("", "pods/binding", name, f"pod {name} is being deleted, cannot be assigned to a host")
        if spec.get("nodeName"):
            raise conflict("", "pods/binding", name, f'pod {name} is already assigned to node "{spec["nodeName"]}"')
        if spec.get("schedulingGates"):
            raise conflict("", "pods/binding", name, f"pod {name} has non-empty .spec.schedulingGates")
        errors = check_dns1123_subdomain(node["name"])
        if errors:
            raise invalid(
                "", "Pod", name, [invalid_value("spec.nodeName", node["name"], message) for message in errors]
            )
        for field in ("annotations", "labels"):
            if sent.get(field) and (field == "annotations" or is_enabled("PodTopologyLabelsAdmission")):
                metadata[field] = {**(metadata.get(field) or {}), **sent[field]}
        status = dict(pod.get("status") or {})
        if "nominatedNodeName" in status and is_enabled("ClearingNominatedNodeNameAfterBinding"):
            del status["nominatedNodeName"]
        bound = {**pod, "metadata": metadata, "spec": {**spec, "nodeName": node["name"]}, "status": status}
        set_condition_true(bound, "PodScheduled", format_time(registry.clock.now_s()))
        return bound

    await registry.update(
        Write(target.resource, target.namespace, name, assign, "binding", options.write, is_internal=True)
    )
    return created_response(request)


HANDLERS: Handlers = {"binding": {"create": post_binding}, "bindings": {"create": post_binding_by_name}}
