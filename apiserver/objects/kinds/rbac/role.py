"""Role (rbac.authorization.k8s.io/v1): permissions in one namespace.

Upstream: pkg/apis/rbac/validation, pkg/registry/rbac/role.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.meta import check_path_segment, invalid, missing


def validate_rules(role: api.Role | api.ClusterRole, *, namespaced: bool) -> Causes:
    for index, rule in enumerate(role.get("rules") or ()):
        path, urls = f"rules[{index}]", rule.get("nonResourceURLs")
        if not rule.get("verbs"):
            yield missing(f"{path}.verbs", "verbs must contain at least one value")
        if urls:
            if namespaced:
                yield invalid(f"{path}.nonResourceURLs", urls, "namespaced rules cannot apply to non-resource URLs")
            if rule.get("apiGroups") or rule.get("resources") or rule.get("resourceNames"):
                why = "rules cannot apply to both regular resources and non-resource URLs"
                yield invalid(f"{path}.nonResourceURLs", urls, why)
            continue
        if not rule.get("apiGroups"):
            yield missing(f"{path}.apiGroups", "resource rules must supply at least one api group")
        if not rule.get("resources"):
            yield missing(f"{path}.resources", "resource rules must supply at least one resource")


RESOURCE = declare(
    "rbac.authorization.k8s.io/v1 roles",
    api.Role,
    check_name=check_path_segment,
    create_on_update=True,
    validate=lambda role: validate_rules(role, namespaced=True),
)
