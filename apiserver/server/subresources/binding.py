"""The binding subresource assigns a pod to a node, once: POST pods/NAME/binding, or POST bindings.

Upstream: pkg/registry/core/pod/storage (BindingREST) and pkg/apis/core/validation.
"""

from __future__ import annotations

from functools import partial

from apiserver.errors import StatusError, bad_request, conflict
from apiserver.features import is_enabled
from apiserver.objects.kinds.fields import dns_subdomain
from apiserver.objects.kinds.metadata import validate_annotations, validate_labels
from apiserver.objects.meta import Object, check_dns1123_subdomain, format_time, missing, not_supported
from apiserver.server.http import Handlers, Request, RequestTarget, Response, read_subresource_body, write_options
from apiserver.server.registry import Registry, Write, check_key, failed_precondition
from apiserver.server.subresources.shared import admit_creation, created_response, set_condition_true


async def post_binding(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Assigns a pod to a node. If `target` has no name, the body names the pod. Raises StatusError."""
    options = write_options(request, "CreateOptions")
    binding = await read_subresource_body(request, "core.v1.Binding", "", options.field_validation)
    await admit_creation(registry, target, binding, options.write, partial(_check, target.name))
    pods = registry.catalog.builtin("", "v1", "pods")
    sent, node = binding["metadata"], binding["target"]
    name = sent.get("name") or ""
    check_key(pods, target.namespace, name)

    def assign(pod: Object) -> Object:
        metadata, spec = dict(pod["metadata"]), pod["spec"]
        for field, label in ("uid", "UID"), ("resourceVersion", "ResourceVersion"):
            if sent.get(field) and sent[field] != metadata[field]:
                raise failed_precondition(pods, metadata, label, sent[field], metadata[field])
        if metadata.get("deletionTimestamp"):
            raise conflict("", "pods/binding", name, f"pod {name} is being deleted, cannot be assigned to a host")
        if spec.get("nodeName"):
            raise conflict("", "pods/binding", name, f'pod {name} is already assigned to node "{spec["nodeName"]}"')
        if spec.get("schedulingGates"):
            raise conflict("", "pods/binding", name, f"pod {name} has non-empty .spec.schedulingGates")
        for field in ("annotations", "labels"):
            if sent.get(field) and (field == "annotations" or is_enabled("PodTopologyLabelsAdmission")):
                metadata[field] = {**(metadata.get(field) or {}), **sent[field]}
        status = dict(pod.get("status") or {})
        if "nominatedNodeName" in status and is_enabled("ClearingNominatedNodeNameAfterBinding"):
            del status["nominatedNodeName"]
        bound = {**pod, "metadata": metadata, "spec": {**spec, "nodeName": node["name"]}, "status": status}
        set_condition_true(bound, "PodScheduled", format_time(registry.clock.now_s()))
        return bound

    write = options.write._replace(is_admitted=False)
    stored = await registry.update(Write(pods, target.namespace, name, assign, "binding", write, is_internal=True))
    if validate_labels(sent.get("labels") or {}, "") or validate_annotations(sent.get("annotations") or {}, ""):
        stored.is_checked = False  # as in Kubernetes, they are stored, and the next update of the pod is rejected
    return created_response(request)


async def _check(url_name: str, binding: Object) -> None:
    """Validates a Binding. `url_name` is the name of the pod in the URL, or ""."""
    name = binding["metadata"].get("name")
    if url_name and name != url_name:
        raise bad_request("name in URL does not match name in Binding object")
    node = binding.get("target") or {}
    causes = []
    if node.get("kind") not in ("Node", "", None):
        causes.append(not_supported("target.kind", node["kind"], ("Node", "<empty>")))
    if not node.get("name"):
        causes.append(missing("target.name"))
    elif check_dns1123_subdomain(node["name"]) and is_enabled("BindingNodeNameValidated"):
        causes += dns_subdomain(node["name"], "target.name")
    errors = [f"{cause.field}: {cause.message}" for cause in causes]
    if errors:  # Kubernetes does not make them a status Invalid
        raise StatusError(500, "", errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]")


HANDLERS: Handlers = {"binding": {"create": post_binding}, "bindings": {"create": post_binding}}
