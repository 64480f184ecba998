"""Prevents privilege escalation: users may only grant permissions that they have.

The granted rules are split into individual permissions (one verb, group, resource and name), which the user must have. Source:
Kubernetes' documentation of privilege escalation prevention.

Upstream: pkg/registry/rbac/validation (ConfirmNoEscalation).
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.objects.meta import AnyObject, shown
from apiserver.server.auth.authorization import AuthorizationRequest, ResolvedRules
from apiserver.server.auth.rbac import Grants, PolicyRule, count_permissions
from apiserver.server.auth.user import ANONYMOUS_USER, User

MAX_CHECKED = 10_000
"""Maximum number of permissions that a user can grant at once without the verb `escalate` or `bind`.

Kubernetes has no such limit. A rule is the product of its lists, so a small role could otherwise block the event loop.
"""
_FIELDS = (
    ("APIGroups", "apiGroups"),
    ("Resources", "resources"),
    ("NonResourceURLs", "nonResourceURLs"),
    ("ResourceNames", "resourceNames"),
    ("Verbs", "verbs"),
)


def split_rule(rule: AnyObject) -> list[PolicyRule]:
    """Splits a rule into individual permissions."""
    single: list[PolicyRule] = []
    names = rule.get("resourceNames") or []
    verbs = rule.get("verbs") or []
    if not verbs:  # MAX_CHECKED does not limit the other lists of such a rule
        return single
    for group in rule.get("apiGroups") or ():
        for resource in rule.get("resources") or ():
            for verb in verbs:
                one: PolicyRule = {"apiGroups": [group], "resources": [resource], "verbs": [verb]}
                single += [{**one, "resourceNames": [name]} for name in names] or [one]
    single += [
        {"nonResourceURLs": [url], "verbs": [verb]} for url in rule.get("nonResourceURLs") or () for verb in verbs
    ]
    return single


_UNNAMED = ["\0"]
"""A resource name that no rule contains. "" would not work, because a rule can list "" to allow unnamed requests."""


def _request(permission: PolicyRule) -> AuthorizationRequest:
    """Returns a request that needs exactly this permission. Its user does not matter."""
    verb, (name,) = permission["verbs"][0], permission.get("resourceNames") or _UNNAMED
    if "nonResourceURLs" in permission:
        return AuthorizationRequest(ANONYMOUS_USER, verb, path=permission["nonResourceURLs"][0])
    resource, _, subresource = permission["resources"][0].partition("/")
    group = permission["apiGroups"][0]
    return AuthorizationRequest(ANONYMOUS_USER, verb, group, resource, name=name, subresource=subresource)


def find_missing(held: Iterable[PolicyRule], wanted: Iterable[AnyObject]) -> list[PolicyRule]:
    """Returns the individual permissions in `wanted` that are not in `held`."""
    grants = Grants(list(held))
    return [single for rule in wanted for single in split_rule(rule) if not grants.allows(_request(single))]


def _compact(rules: list[PolicyRule]) -> list[PolicyRule]:
    """Combines individual permissions that differ only in their verb."""
    compact: dict[tuple[str, ...], PolicyRule] = {}
    non_resource_rules: list[PolicyRule] = []
    for rule in rules:
        if "nonResourceURLs" in rule:
            non_resource_rules.append(rule)
            continue
        key = (rule["apiGroups"][0], rule["resources"][0], *rule.get("resourceNames", ()))
        known = compact.get(key)
        if known is None:
            compact[key] = {field: list(values) for field, values in rule.items()}
        elif rule["verbs"][0] not in known["verbs"]:
            known["verbs"] += rule["verbs"]
    return [*compact.values(), *non_resource_rules]


def _format_list(values: Iterable[str]) -> str:
    return f"[{' '.join(shown(value) for value in values)}]"


def _format_rule(rule: PolicyRule) -> str:
    """Formats a rule, such as `{APIGroups:[""], Resources:["pods"], Verbs:["get"]}`."""
    return "{" + ", ".join(f"{label}:{_format_list(rule[field])}" for label, field in _FIELDS if rule.get(field)) + "}"


def escalation_message(user: User, held: ResolvedRules, wanted: Iterable[AnyObject]) -> str:
    """Returns the reason why the user may not grant these rules, or "" if they may."""
    wanted = list(wanted)
    if sum(map(count_permissions, wanted)) > MAX_CHECKED:
        return f"user {shown(user.name)} is attempting to grant more than {MAX_CHECKED} permissions at once"
    missing = find_missing(held.rules, wanted)
    if not missing:
        return ""
    lines = "\n".join(sorted({_format_rule(rule) for rule in _compact(missing)}))
    message = (
        f"user {shown(user.name)} (groups={_format_list(user.groups)}) is attempting to grant RBAC permissions not "
        f"currently held:\n{lines}"
    )
    return f"{message}; resolution errors: [{held.error}]" if held.error else message
