"""The RBAC authorizer: decides from a user's roles and bindings, with a few dictionary lookups per request.

    Role, ClusterRole                       → its rules, indexed by verb, group and resource
    RoleBinding, ClusterRoleBinding         → indexed by subject
    (user, groups, namespace)               → the roles that apply; cached until any role or binding changes

`set` and `replace` are called with every change of these objects. Rules can only allow, so their order does not matter.
A subject that is a service account is indexed by the account's user name. The rules follow Kubernetes 1.36 and its RBAC
documentation.

Upstream: plugin/pkg/auth/authorizer/rbac.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from apiserver.errors import aggregate
from apiserver.objects.meta import AnyObject, Object
from apiserver.server.auth.authorization import AuthorizationRequest, Decision, ResolvedRules, is_superuser
from apiserver.server.auth.user import SERVICE_ACCOUNT_PREFIX, User
from kvcluster.support.caches import make_room

PolicyRule = dict[str, list[str]]
"""A rule of a role, in its JSON form."""

GROUP = "rbac.authorization.k8s.io"
ROLES, CLUSTER_ROLES = "roles", "clusterroles"
ROLE_BINDINGS, CLUSTER_ROLE_BINDINGS = "rolebindings", "clusterrolebindings"

MAX_CACHED = 4096
"""Maximum number of (user, namespace) pairs that are cached with their roles; after that, some are dropped.

It allows a controller in each of some thousand namespaces; a miss searches the bindings again.
"""

MAX_NAMESPACE_CHARS = 63
"""The longest name of a namespace. A longer one cannot have bindings, and must not become a cache key."""
MAX_INDEXED = 1000
"""The permissions of a rule up to which each gets an index entry.

A rule is the product of its lists, so a larger one is kept as it is, and searched for each request.
"""

NO_NAMES: frozenset[str] = frozenset()


def count_permissions(rule: AnyObject) -> int:
    """Returns the number of combinations of a verb with a resource, name or path that a rule allows."""
    verbs, groups, resources, names, urls = (
        len(rule.get(field) or ()) for field in ("verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs")
    )
    return verbs * (groups * resources * max(names, 1) + urls)


def _allows(rule: dict[str, frozenset[str]], access: AuthorizationRequest) -> bool:
    """Returns whether a rule allows a request, without using an index."""

    def has(field: str, *values: str) -> bool:
        return not rule.get(field, NO_NAMES).isdisjoint(values)

    if not has("verbs", access.verb, "*"):
        return False
    if access.path:
        urls = rule.get("nonResourceURLs", NO_NAMES)
        return any(access.path.startswith(url.rstrip("*")) if url.endswith("*") else access.path == url for url in urls)
    wanted = [access.resource, "*"]
    if access.subresource:
        wanted = [f"{access.resource}/{access.subresource}", "*", f"*/{access.subresource}"]
    is_named = not rule.get("resourceNames") or has("resourceNames", access.name)
    return is_named and has("apiGroups", access.group, "*") and has("resources", *wanted)


class Grants:
    """The indexed rules of one role, or of all roles of a user. `max_indexed` is as in RoleIndex."""

    __slots__ = ("rules", "_resources", "_exact", "_prefixes", "_large")

    def __init__(self, rules: list[PolicyRule], max_indexed: int = MAX_INDEXED) -> None:
        self.rules = rules
        # (verb, group) → resource → names of objects; None: all
        self._resources: dict[tuple[str, str], dict[str, frozenset[str] | None]] = {}
        self._exact: set[tuple[str, str]] = set()  # (verb, path)
        self._prefixes: list[tuple[str, str]] = []  # (verb, path prefix)
        self._large: list[dict[str, frozenset[str]]] = []  # rules without an index
        for rule in rules:
            if count_permissions(rule) > max_indexed:
                self._large.append({field: frozenset(values or ()) for field, values in rule.items()})
                continue
            verbs = rule.get("verbs") or ()
            self._compile_resources(rule, verbs)
            for url in rule.get("nonResourceURLs") or ():
                for verb in verbs:
                    if url.endswith("*"):
                        self._prefixes.append((verb, url.rstrip("*")))
                    else:
                        self._exact.add((verb, url))

    def _compile_resources(self, rule: PolicyRule, verbs: Iterable[str]) -> None:
        names = frozenset(rule.get("resourceNames") or ()) or None
        for group in rule.get("apiGroups") or ():
            for verb in verbs:
                table = self._resources.setdefault((verb, group), {})
                for resource in rule.get("resources") or ():
                    before = table.get(resource, NO_NAMES)
                    table[resource] = None if names is None or before is None else before | names

    def allows(self, access: AuthorizationRequest) -> bool:
        verb = access.verb
        path = access.path
        group = access.group
        subresource = access.subresource
        if path:
            if (verb, path) in self._exact or ("*", path) in self._exact:
                return True
            if any(allowed_verb in (verb, "*") and path.startswith(prefix) for allowed_verb, prefix in self._prefixes):
                return True
            return any(_allows(rule, access) for rule in self._large)
        tables = self._resources
        full = f"{access.resource}/{subresource}" if subresource else access.resource
        for key in ((verb, group), ("*", group), (verb, "*"), ("*", "*")):
            table = tables.get(key)
            if table is None:
                continue
            for resource_name in (full, "*", f"*/{subresource}") if subresource else (full, "*"):
                names = table.get(resource_name, NO_NAMES)
                if names is None or access.name in names:
                    return True
        return bool(self._large) and any(_allows(rule, access) for rule in self._large)


class _Binding(NamedTuple):
    plural: str
    namespace: str
    name: str
    role_kind: str
    role_name: str
    subjects: tuple[tuple[str, str], ...]  # ("User" | "Group", name)
    subject_descriptions: tuple[str, ...]  # each subject as a string, for the reason of a decision


class _UserRoles(NamedTuple):
    """The roles of a user in a namespace.

    Attributes:
        bound: For each role: its binding, the index of the user among the binding's subjects, and its rules.
        grants: The rules of all roles.
        errors: A message for each bound role that does not exist.
    """

    bound: tuple[tuple[_Binding, int, Grants], ...]
    grants: Grants
    errors: tuple[str, ...]


Key = tuple[str, str, str]
"""The (plural, namespace, name) of a role or binding."""


class RoleIndex:
    """An index of all roles and bindings, which makes authorization decisions.

    Rules with more than `max_indexed` permissions are scanned, because their index would be huge.
    """

    def __init__(self, max_indexed: int = MAX_INDEXED) -> None:
        self._max_indexed = max_indexed
        self._roles: dict[Key, list[PolicyRule]] = {}
        self._grants: dict[Key, Grants] = {}  # built on first use, because no client has most of the default roles
        self._bindings: dict[Key, _Binding] = {}
        # (namespace, subject) → bindings, each with the index of the subject
        self._by_subject: dict[tuple[str, tuple[str, str]], dict[Key, int]] = {}
        self._applied: dict[tuple[str, tuple[str, ...], str], _UserRoles] = {}

    # ---- roles and bindings ----

    def set(self, plural: str, namespace: str, name: str, obj: Object | None) -> None:
        """Adds or updates an object, or deletes it if `obj` is None."""
        self._applied.clear()
        key = (plural, namespace, name)
        if plural in (ROLES, CLUSTER_ROLES):
            self._grants.pop(key, None)
            if obj is None:
                self._roles.pop(key, None)
            else:
                self._roles[key] = _mappings(obj.get("rules"))
            return
        before = self._bindings.pop(key, None)
        if before is not None:
            for subject in before.subjects:
                known = self._by_subject.get((before.namespace, subject))
                if known is not None:
                    known.pop(key, None)
                    if not known:
                        del self._by_subject[before.namespace, subject]
        if obj is not None:
            binding = self._bindings[key] = _parse_binding(plural, namespace, name, obj)
            for subject_index, subject in enumerate(binding.subjects):
                self._by_subject.setdefault((namespace, subject), {}).setdefault(key, subject_index)

    def replace(self, plural: str, objects: Iterable[Object]) -> None:
        """Replaces all objects of one resource."""
        for key in [key for key in (*self._roles, *self._bindings) if key[0] == plural]:
            self.set(*key, None)
        for obj in objects:
            metadata = obj["metadata"]
            self.set(plural, metadata.get("namespace", ""), metadata["name"], obj)

    # ---- decisions ----

    def _resolve(self, user: User, namespace: str) -> _UserRoles:
        if len(namespace) > MAX_NAMESPACE_CHARS:
            namespace = ""  # there is no such namespace, so only cluster-wide bindings apply
        key = (user.name, user.groups, namespace)
        applied = self._applied.get(key)
        if applied is None:
            make_room(self._applied, MAX_CACHED)
            applied = self._applied[key] = self._find_roles(user, namespace)
        return applied

    def _find_roles(self, user: User, namespace: str) -> _UserRoles:
        bound: list[tuple[_Binding, int, Grants]] = []
        errors: list[str] = []
        wanted = (("User", user.name), *(("Group", group) for group in user.groups))
        for scope in ("", namespace) if namespace else ("",):
            keys: dict[Key, int] = {}
            for subject in wanted:
                for key, subject_index in self._by_subject.get((scope, subject), {}).items():
                    keys[key] = min(subject_index, keys.get(key, subject_index))
            for key in sorted(keys):
                binding = self._bindings[key]
                is_cluster = binding.role_kind == "ClusterRole"
                role = (CLUSTER_ROLES, "", binding.role_name) if is_cluster else (ROLES, scope, binding.role_name)
                if role not in self._roles:
                    kind = binding.role_kind.lower()
                    errors.append(f'{kind}.{GROUP} "{binding.role_name}" not found')
                    continue
                if role not in self._grants:
                    self._grants[role] = Grants(self._roles[role], self._max_indexed)
                bound.append((binding, keys[key], self._grants[role]))
        merged = Grants([rule for _, _, grants in bound for rule in grants.rules], self._max_indexed)
        return _UserRoles(tuple(bound), merged, tuple(dict.fromkeys(errors)))

    def allows(self, access: AuthorizationRequest) -> bool:
        if is_superuser(access.user):
            return True
        return self._resolve(access.user, "" if access.path else access.namespace).grants.allows(access)

    def decide(self, access: AuthorizationRequest) -> Decision:
        if is_superuser(access.user):
            return Decision(True)
        applied = self._resolve(access.user, "" if access.path else access.namespace)
        for binding, subject_index, grants in applied.bound:
            if grants.allows(access):
                return Decision(
                    True, f"RBAC: allowed by {_describe(binding)} to {binding.subject_descriptions[subject_index]}"
                )
        return Decision(False, f"RBAC: {aggregate(applied.errors)}" if applied.errors else "")

    def rules(self, user: User, namespace: str) -> ResolvedRules:
        """Returns all rules that apply to the user, cluster-wide and in the namespace."""
        applied = self._resolve(user, namespace)
        return ResolvedRules(applied.grants.rules, aggregate(applied.errors))


def _mappings(value: Any) -> list[Any]:
    """Returns the dicts in a list, skipping invalid rules and subjects that were written directly to the store."""
    return [member for member in value if isinstance(member, dict)] if isinstance(value, list) else []


def _describe(binding: _Binding) -> str:
    if binding.plural == CLUSTER_ROLE_BINDINGS:
        return f'ClusterRoleBinding "{binding.name}" of {binding.role_kind} "{binding.role_name}"'
    qualified_name = f"{binding.name}/{binding.namespace}"
    return f'RoleBinding "{qualified_name}" of {binding.role_kind} "{binding.role_name}"'


def _parse_binding(plural: str, namespace: str, name: str, obj: Object) -> _Binding:
    role = obj.get("roleRef") or {}
    subjects: list[tuple[str, str]] = []
    subject_descriptions: list[str] = []
    for subject in _mappings(obj.get("subjects")):
        kind, subject_name = subject.get("kind", ""), subject.get("name", "")
        if kind == "ServiceAccount":
            scope = subject.get("namespace") or namespace
            if not scope:
                continue  # a service account without a namespace does not exist
            subjects.append(("User", f"{SERVICE_ACCOUNT_PREFIX}{scope}:{subject_name}"))
            subject_descriptions.append(f'ServiceAccount "{subject_name}/{scope}"')
        elif kind in ("User", "Group"):
            subjects.append((kind, subject_name))
            subject_descriptions.append(f'{kind} "{subject_name}"')
    return _Binding(
        plural,
        namespace,
        name,
        role.get("kind", ""),
        role.get("name", ""),
        tuple(subjects),
        tuple(subject_descriptions),
    )
