"""RoleBinding (rbac.authorization.k8s.io/v1): grants a role to subjects in one namespace.

Upstream: pkg/apis/rbac/v1/defaults.go, pkg/apis/rbac/validation, pkg/registry/rbac/rolebinding.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import dns_subdomain, required_string
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.kinds.tables import AGE, NAME, column, join_with_slashes, table_of, wide
from apiserver.objects.meta import check_path_segment, immutable, invalid, missing, not_supported

AnyBinding = api.RoleBinding | api.ClusterRoleBinding

_GROUP = "rbac.authorization.k8s.io"


def default_binding(binding: AnyBinding) -> None:
    set_missing(binding.setdefault("roleRef", {}), "apiGroup", _GROUP)
    for subject in binding.get("subjects") or ():
        if subject.get("kind") in ("User", "Group"):
            set_missing(subject, "apiGroup", _GROUP)


def validate_binding(binding: AnyBinding, kinds: tuple[str, ...], *, namespaced: bool) -> Causes:
    """Validates a RoleBinding or ClusterRoleBinding. `kinds` lists the kinds that roleRef may have."""
    role = binding.get("roleRef") or {}
    if role.get("apiGroup", "") != _GROUP:
        yield not_supported("roleRef.apiGroup", role.get("apiGroup", ""), (_GROUP,))
    if role.get("kind", "") not in kinds:
        yield not_supported("roleRef.kind", role.get("kind", ""), kinds)
    yield from required_string(role.get("name", ""), "roleRef.name", check_path_segment)
    for index, subject in enumerate(binding.get("subjects") or ()):
        yield from _validate_subject(subject, f"subjects[{index}]", namespaced)


def _validate_subject(subject: api.Subject, path: str, namespaced: bool) -> list[Cause]:
    name, kind, group = subject.get("name", ""), subject.get("kind", ""), subject.get("apiGroup", "")
    causes = [] if name else [missing(f"{path}.name")]
    if kind == "ServiceAccount":
        if name:
            causes += dns_subdomain(name, f"{path}.name")
        if group:
            causes.append(not_supported(f"{path}.apiGroup", group, ("",)))
        if not namespaced and not subject.get("namespace"):
            causes.append(missing(f"{path}.namespace"))
    elif kind in ("User", "Group"):
        if group != _GROUP:
            causes.append(not_supported(f"{path}.apiGroup", group, (_GROUP,)))
    else:
        causes.append(not_supported(f"{path}.kind", kind, ("ServiceAccount", "User", "Group")))
    return causes


def validate_binding_update(binding: AnyBinding, old: AnyBinding) -> list[Cause]:
    """Rejects a change of roleRef."""
    role = binding.get("roleRef") or {}
    if role == (old.get("roleRef") or {}):
        return []
    shown = {"APIGroup": role.get("apiGroup", ""), "Kind": role.get("kind", ""), "Name": role.get("name", "")}
    if is_enabled("RoleRefImmutable"):
        return [immutable("roleRef", shown)]
    return [invalid("roleRef", shown, "cannot change roleRef")]


def _names_of(kind: str) -> Callable[[list[api.Subject]], str]:
    def show(subjects: list[api.Subject]) -> str:
        of_kind = [subject for subject in subjects if subject.get("kind") == kind]
        fields = ("namespace", "name") if kind == "ServiceAccount" else ("name",)
        return ", ".join(map(join_with_slashes(*fields), of_kind))

    return show


TABLE = table_of(
    NAME,
    column("Role", "roleRef", {}, show=join_with_slashes("kind", "name")),
    AGE,
    *(
        wide(f"{kind}s", "subjects", show=_names_of(kind), description=f"{kind}s in the roleBinding")
        for kind in ("User", "Group", "ServiceAccount")
    ),
)

RESOURCE = declare(
    "rbac.authorization.k8s.io/v1 rolebindings",
    api.RoleBinding,
    table=TABLE,
    check_name=check_path_segment,
    create_on_update=True,
    defaults=default_binding,
    validate=lambda binding: validate_binding(binding, ("Role", "ClusterRole"), namespaced=True),
    validate_update=validate_binding_update,
)
