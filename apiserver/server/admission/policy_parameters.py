"""Whoever writes an admission policy or a binding must be allowed to read its parameters, which a policy can reveal.

    a policy with a new paramKind    needs `get` on all objects of that kind
    a binding with a paramRef        needs `get` on the named object, or `list` for a selector, at every write

Whatever is unknown, such as the resource of a kind whose CRD does not exist yet, is checked as "*".

Upstream: authz.go of each of the four kinds in pkg/registry/admissionregistration.
"""

from __future__ import annotations

from functools import partial

from apiserver.errors import StatusError, invalid
from apiserver.objects import api
from apiserver.objects.meta import Object, forbidden, split_api_version
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep
from apiserver.server.auth import AuthorizationRequest, Decide, User, is_superuser

GROUP = "admissionregistration.k8s.io"
POLICIES = (f"validatingadmissionpolicies.{GROUP}", f"mutatingadmissionpolicies.{GROUP}")
BINDINGS = (f"validatingadmissionpolicybindings.{GROUP}", f"mutatingadmissionpolicybindings.{GROUP}")


def build_plugin(decide: Decide) -> Plugin:
    """Builds the plugin. `decide` is the server's authorizer."""
    return Plugin(
        "PolicyParameters",
        authorize=(
            PluginStep(partial(_check_policy, decide), (CREATE, UPDATE), POLICIES),
            PluginStep(partial(_check_binding, decide), (CREATE, UPDATE), BINDINGS),
        ),
    )


async def _check_policy(
    decide: Decide, attributes: Attributes[api.ValidatingAdmissionPolicy | api.MutatingAdmissionPolicy]
) -> None:
    user, kind = attributes.options.user, _parameter_kind_of(attributes.obj)
    if kind is None or kind == _parameter_kind_of(attributes.old) or is_superuser(user):
        return
    decision = await decide(_build_request(attributes, "get", kind, "*", "*"))
    if decision.error:
        raise _reject(attributes, "spec.paramKind", decision.error)
    if not decision.allowed:
        message = (
            f'user {_format_user(user)} must have "get" permission on all objects of the referenced paramKind '
            f"(kind={kind['kind']}, apiVersion={kind['apiVersion']})"
        )
        raise _reject(attributes, "spec.paramKind", message)


async def _check_binding(
    decide: Decide, attributes: Attributes[api.ValidatingAdmissionPolicyBinding | api.MutatingAdmissionPolicyBinding]
) -> None:
    spec = attributes.obj["spec"]
    reference = spec.get("paramRef")
    if reference is None or is_superuser(attributes.options.user):
        return
    policy = await _find_policy(attributes, spec["policyName"])
    kind = _parameter_kind_of(policy)
    verb = "get" if reference.get("name") else "list"
    access = _build_request(attributes, verb, kind, reference.get("namespace", ""), reference.get("name", ""))
    decision = await decide(access)
    if decision.allowed and not decision.error:
        return

    user = _format_user(access.user)
    is_mutating = attributes.resource.kind == "MutatingAdmissionPolicyBinding"
    lacks_wildcard = (
        f'to determine minimum required permissions and user {user} does not have "{verb}" permission for all groups, '
        "versions and resources"
    )
    if decision.error:
        message = decision.error if is_mutating else f"failed to authorize request: {decision.error}"
    elif policy is None:
        message = f"unable to get policy {spec['policyName']} {lacks_wildcard}"
    elif kind is not None and access.resource == "*":
        message = f"unable to resolve paramKind &{{{kind['apiVersion']} {kind['kind']}}} {lacks_wildcard}"
    elif is_mutating:  # upstream swaps the user and the verb
        message = f'user {verb} does not have "{user}" permission on the object referenced by paramRef'
    else:
        message = f'user {user} does not have "{verb}" permission on the object referenced by paramRef'
    raise _reject(attributes, "spec.paramRef", message)


async def _find_policy(attributes: Attributes, name: str) -> Object | None:
    """Returns the policy of a binding, or None. The read is consistent, because a cache may have an old paramKind."""
    binding = attributes.requested
    resource = attributes.objects.find_kind(binding.api_version, binding.kind.removesuffix("Binding"))
    if resource is None:
        return None
    policies = await attributes.objects.list_newest(resource.full_name, "")
    return next((policy for policy in policies if policy["metadata"]["name"] == name), None)


def _parameter_kind_of(
    policy: api.ValidatingAdmissionPolicy | api.MutatingAdmissionPolicy | Object | None,
) -> api.ParamKind | None:
    return None if policy is None else policy["spec"].get("paramKind")


def _build_request(
    attributes: Attributes, verb: str, kind: api.ParamKind | None, namespace: str, name: str
) -> AuthorizationRequest:
    group = version = plural = "*"
    if kind is not None:
        group, version = split_api_version(kind["apiVersion"])
        resource = attributes.objects.find_kind(kind["apiVersion"], kind["kind"])
        if resource is not None:
            plural = resource.plural
    return AuthorizationRequest(attributes.options.user, verb, group, plural, namespace, name, version=version)


def _format_user(user: User) -> str:
    """Formats a user as Go's %v does."""
    extra = " ".join(f"{key}:[{' '.join(values)}]" for key, values in sorted(user.extra.items()))
    return f"&{{{user.name} {user.uid} [{' '.join(user.groups)}] map[{extra}]}}"


def _reject(attributes: Attributes, field: str, message: str) -> StatusError:
    return invalid(GROUP, attributes.resource.kind, attributes.name, [forbidden(field, message)])
