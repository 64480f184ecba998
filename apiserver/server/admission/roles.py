"""RBAC escalation prevention for roles and role bindings: users may only grant permissions that they hold.

    Role, ClusterRole                  the user needs the verb `escalate` on the role, or every permission in it
    RoleBinding, ClusterRoleBinding    the user needs the verb `bind` on the role, or every permission in it
    aggregationRule                    the user needs all permissions, because it may select any role later

Every update is checked, unless it changes only ownerReferences and finalizers.

As in kube-apiserver, the check comes before validation, so the object may be invalid.

Upstream: pkg/registry/rbac.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from apiserver.errors import StatusError, bad_request, not_found
from apiserver.objects import api
from apiserver.objects.meta import go_quote
from apiserver.server import auth  # loads the modules for RBAC on first use
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep, changes_only_owners, reject
from apiserver.server.admission.options import UPDATE_VERBS
from apiserver.server.auth import (
    SUPERUSER_RULES,
    AuthorizationRequest,
    Decide,
    Decision,
    ResolvedRules,
    User,
    is_superuser,
)

GROUP = "rbac.authorization.k8s.io"
ROLES = (f"roles.{GROUP}", f"clusterroles.{GROUP}")
BINDINGS = (f"rolebindings.{GROUP}", f"clusterrolebindings.{GROUP}")

FindRules = Callable[[str, str, str], Awaitable[list[dict[str, list[str]]] | None]]
"""A function from (kind, namespace, name) to the rules of a stored role, or None."""


def build_plugin(
    decide: Decide,
    rules_of: Callable[[User, str], ResolvedRules],
    find_rules: FindRules,
) -> Plugin:
    async def check_role(attributes: Attributes[api.ClusterRole]) -> None:
        """Also checks a Role, which has the fields of a ClusterRole except aggregationRule."""
        if is_superuser(attributes.options.user):
            return
        obj, old = attributes.obj, attributes.old or {}
        rules, aggregation = obj.get("rules") or [], obj.get("aggregationRule")
        name = attributes.name if attributes.options.verb in UPDATE_VERBS else ""  # the name in the URL
        if (await decide_verb(attributes, "escalate", GROUP, attributes.resource.plural, name)).allowed:
            return
        if changes_only_owners(attributes):
            return
        held = rules_of(attributes.options.user, attributes.namespace)
        message = auth.escalation_message(attributes.options.user, held, rules)
        is_aggregated = aggregation is not None or old.get("aggregationRule") is not None
        if not message and is_aggregated and auth.escalation_message(attributes.options.user, held, SUPERUSER_RULES):
            message = "must have cluster-admin privileges to use the aggregationRule"
        if message:
            raise reject(attributes, message)

    async def check_binding(attributes: Attributes[api.RoleBinding | api.ClusterRoleBinding]) -> None:
        if is_superuser(attributes.options.user) or changes_only_owners(attributes):
            return
        reference = attributes.obj.get("roleRef") or {}
        kind, name = reference.get("kind", ""), reference.get("name", "")
        if kind not in ("Role", "ClusterRole"):
            raise StatusError(500, "", f"unsupported role reference kind: {go_quote(kind)}")
        plural = "clusterroles" if kind == "ClusterRole" else "roles"
        if (await decide_verb(attributes, "bind", reference.get("apiGroup", ""), plural, name)).allowed:
            return
        if kind == "Role" and not attributes.namespace:
            raise bad_request("Namespace parameter required.")
        rules = await find_rules(kind, attributes.namespace, name)
        if rules is None:
            raise not_found(GROUP, attributes.resource.plural, name)  # as upstream, with the name of the role
        message = auth.escalation_message(
            attributes.options.user, rules_of(attributes.options.user, attributes.namespace), rules
        )
        if message:
            raise reject(attributes, message)

    async def decide_verb(attributes: Attributes, verb: str, group: str, plural: str, name: str) -> Decision:
        return await decide(
            AuthorizationRequest(attributes.options.user, verb, group, plural, attributes.namespace, name, version="*")
        )

    return Plugin(
        "RoleEscalation",
        prepare=(
            PluginStep(check_role, (CREATE, UPDATE), ROLES),
            PluginStep(check_binding, (CREATE, UPDATE), BINDINGS),
        ),
    )
