"""The union authorizer of the configured authorization modes. The first mode that allows a request decides.

Upstream: apiserver/pkg/authorization/union.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import get_args

from apiserver.config import AuthorizationMode
from apiserver.features import using_features
from apiserver.server import auth  # loads the modules for RBAC on first use
from apiserver.server.auth import (
    ALWAYS_ALLOW,
    AuthorizationRequest,
    Authorizer,
    Decision,
    ResolvedRules,
    User,
    kubelet_node_name,
)
from apiserver.server.configuration.node_graph import CachedNodeGraph
from apiserver.server.configuration.stored_index import Lag, StoredIndex
from apiserver.server.registry import Registry

MODES = get_args(AuthorizationMode)
RBAC_GROUP = "rbac.authorization.k8s.io"
ROLES = [(RBAC_GROUP, plural) for plural in ("roles", "clusterroles", "rolebindings", "clusterrolebindings")]

ALWAYS_DENY = Authorizer(
    allows=lambda access: False,
    decide=lambda access: Decision(False, "Everything is forbidden."),
    rules=lambda user, namespace: ResolvedRules([]),
)


def build_authorizer(
    modes: Sequence[str], registry: Registry, rbac_lag: Lag | None
) -> tuple[Authorizer, list[StoredIndex | CachedNodeGraph]]:
    """Returns the union authorizer of the modes, and the indexes that must be started before the first decision."""
    if "AlwaysAllow" in modes:
        return ALWAYS_ALLOW, []
    indexes: list[StoredIndex | CachedNodeGraph] = []
    authorizers: list[Authorizer] = []
    for mode in modes:
        if mode == "AlwaysDeny":
            authorizers.append(ALWAYS_DENY)
            continue
        index: StoredIndex | CachedNodeGraph
        if mode == "Node":
            authorizer, index = _build_node_authorizer(registry)
        else:
            authorizer, index = _build_rbac_authorizer(registry, rbac_lag)
        authorizers.append(authorizer)
        indexes.append(index)
    return authorizers[0] if len(authorizers) == 1 else _union(authorizers), indexes


def _build_rbac_authorizer(registry: Registry, lag: Lag | None) -> tuple[Authorizer, StoredIndex]:
    roles = auth.RoleIndex()
    stored = StoredIndex(registry, roles, ROLES, lag)

    def allows(access: AuthorizationRequest) -> bool:
        stored.refresh()
        return roles.allows(access)

    def decide(access: AuthorizationRequest) -> Decision:
        stored.refresh()
        return roles.decide(access)

    def rules(user: User, namespace: str) -> ResolvedRules:
        stored.refresh()
        return roles.rules(user, namespace)

    return Authorizer(allows, decide, rules), stored


def _build_node_authorizer(registry: Registry) -> tuple[Authorizer, CachedNodeGraph]:
    graph = CachedNodeGraph(registry)
    with using_features(registry.features):
        authorizer = auth.NodeAuthorizer(graph, auth.read_default_role("system:node"))

    def decide(access: AuthorizationRequest) -> Decision:
        if kubelet_node_name(access.user) is None:
            return Decision(False)
        return authorizer.decide(access)

    unknown = ResolvedRules([], "node authorizer does not support user rule resolution", is_incomplete=True)

    def rules(user: User, namespace: str) -> ResolvedRules:
        return ResolvedRules([]) if kubelet_node_name(user) is None else unknown

    return Authorizer(lambda access: decide(access).allowed, decide, rules), graph


def _union(authorizers: Sequence[Authorizer]) -> Authorizer:
    def decide(access: AuthorizationRequest) -> Decision:
        reasons = []
        for authorizer in authorizers:
            decision = authorizer.decide(access)
            if decision.allowed:
                return decision
            reasons.append(decision.reason)
        return Decision(False, "\n".join(filter(None, reasons)))

    def rules(user: User, namespace: str) -> ResolvedRules:
        resolutions = [authorizer.rules(user, namespace) for authorizer in authorizers]
        errors = [resolved.error for resolved in resolutions if resolved.error]
        error = errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]" if errors else ""
        return ResolvedRules(
            [rule for resolved in resolutions for rule in resolved.rules],
            error,
            any(resolved.is_incomplete for resolved in resolutions),
        )

    return Authorizer(lambda access: any(authorizer.allows(access) for authorizer in authorizers), decide, rules)
