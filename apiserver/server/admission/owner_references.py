"""OwnerReferencesPermissionEnforcement admission plugin: prevents privilege escalation via ownerReferences.

    changing the owners of an object       needs the verb `delete` on that object
    setting blockOwnerDeletion to true     needs the verb `update` on the subresource `finalizers` of that owner

It is off by default.

Upstream: plugin/pkg/admission/gc.
"""

from __future__ import annotations

from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep, reject
from apiserver.server.auth import AuthorizationRequest, Decide, Decision


def build_plugin(decide: Decide) -> Plugin:
    """Builds the plugin. `decide` is the server's authorizer."""

    async def check(attributes: Attributes[api.PartialObjectMetadata]) -> None:
        if (attributes.resource.full_name, attributes.subresource) == ("pods", "status"):
            return  # old kubelets send wrong owners, and a status update cannot change them
        owners, old_owners = _owners_of(attributes.obj), _owners_of(attributes.old)
        if owners == old_owners:
            return
        if attributes.operation != CREATE and (denial := await _find_deletion_denial(attributes, decide)):
            raise denial
        was_blocking = {owner.get("uid") for owner in old_owners if owner.get("blockOwnerDeletion")}
        for owner in owners:
            if owner.get("blockOwnerDeletion") and owner.get("uid") not in was_blocking:
                denial = await _find_blocking_denial(attributes, owner, decide)
                if denial is not None:
                    raise denial

    return Plugin("OwnerReferencesPermissionEnforcement", validate=(PluginStep(check, (CREATE, UPDATE)),))


def _explain(decision: Decision) -> str:
    return f"{decision.reason}, {decision.error or '<nil>'}"


def _owners_of(obj: api.PartialObjectMetadata | None) -> list[api.OwnerReference]:
    return ((obj or {}).get("metadata") or {}).get("ownerReferences") or []


async def _find_deletion_denial(attributes: Attributes, decide: Decide) -> StatusError | None:
    """Returns Forbidden, or None if the user may delete the object."""
    resource = attributes.requested
    request = AuthorizationRequest(
        attributes.options.user,
        "delete",
        resource.group,
        resource.plural,
        attributes.request_namespace,
        attributes.name,
        attributes.subresource,
        resource.version,
    )
    decision = await decide(request)
    if not decision.allowed:
        return reject(attributes, f"cannot set an ownerRef on a resource you can't delete: {_explain(decision)}")
    return None


async def _find_blocking_denial(
    attributes: Attributes, owner: api.OwnerReference, decide: Decide
) -> StatusError | None:
    """Returns Forbidden, or None if the user may update the finalizers of the owner."""
    user = attributes.options.user
    if (await decide(AuthorizationRequest(user, "update", "*", "*", "", "*", "finalizers", "*"))).allowed:
        return None  # even if the owner's kind is not served
    api_version, kind = owner.get("apiVersion", ""), owner.get("kind", "")
    resource = attributes.objects.find_kind(api_version, kind)
    if resource is None:
        return reject(
            attributes,
            f"cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {api_version} "
            f'Kind {kind}: no matches for kind "{kind}" in version "{api_version}"',
        )
    namespace = attributes.request_namespace if resource.namespaced else ""
    request = AuthorizationRequest(
        user,
        "update",
        resource.group,
        resource.plural,
        namespace,
        owner.get("name", ""),
        "finalizers",
        resource.version,
    )
    decision = await decide(request)
    if not decision.allowed:
        return reject(
            attributes,
            "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: "
            f"{_explain(decision)}",
        )
    return None
