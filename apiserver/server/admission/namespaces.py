"""NamespaceLifecycle admission plugin: denies new objects in missing or terminating namespaces.

It also denies the deletion of system namespaces.

Upstream: apiserver/pkg/admission/plugin/namespace/lifecycle.
"""

from __future__ import annotations

from apiserver.errors import Cause, internal_error, not_found
from apiserver.objects.meta import check_path_segment, go_quote
from apiserver.server.admission.chain import CREATE, DELETE, Attributes, Plugin, PluginStep, reject

IMMORTAL = ("default", "kube-system", "kube-public")


async def _check_namespace(attributes: Attributes) -> None:
    """Denies the request if its namespace is missing or terminating.

    It runs in the mutating phase, so that a missing namespace is the first error.
    """
    if not attributes.resource.namespaced or not attributes.namespace:  # validation rejects an empty namespace
        return
    namespace = await attributes.find_namespace()
    if namespace is None:
        if problems := check_path_segment(
            attributes.namespace
        ):  # the error of the client with which upstream looks again
            raise internal_error(f"invalid resource name {go_quote(attributes.namespace)}: [{' '.join(problems)}]")
        raise not_found("", "namespaces", attributes.namespace)
    if (namespace.get("status") or {}).get("phase") == "Terminating" or namespace["metadata"].get("deletionTimestamp"):
        message = f"unable to create new content in namespace {attributes.namespace} because it is being terminated"
        cause = f"namespace {attributes.namespace} is being terminated"
        raise reject(attributes, message, [Cause("NamespaceTerminating", cause, "metadata.namespace")])


async def _check_deletion(attributes: Attributes) -> None:
    if attributes.name in IMMORTAL:
        raise reject(attributes, "this namespace may not be deleted")


NAMESPACE_LIFECYCLE = Plugin(
    "NamespaceLifecycle",
    mutate=(PluginStep(_check_namespace, (CREATE,)), PluginStep(_check_deletion, (DELETE,), ("namespaces",))),
)
