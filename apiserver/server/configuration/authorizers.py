"""The chain of the configured authorizers. The first one that allows or denies a request decides.

Upstream: apiserver/pkg/authorization/union.
"""

# ruff: noqa: PLC0415 - webhooks need aiohttp and CEL, which are slow to load

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, get_args

from apiserver.config import AccessConfig, AuthorizationMode
from apiserver.errors import aggregate
from apiserver.features import using_features
from apiserver.server import auth  # loads the modules for RBAC on first use
from apiserver.server.auth import (
    ALLOWED,
    ALWAYS_ALLOW,
    NO_OPINION,
    AuthorizationRequest,
    Authorizer,
    Decision,
    ResolvedRules,
    User,
    is_superuser,
    kubelet_node_name,
)
from apiserver.server.configuration.node_graph import CachedNodeGraph
from apiserver.server.configuration.stored_index import Lag, StoredIndex
from apiserver.server.registry import Registry
from apiserver.server.upstreams import Egress

if TYPE_CHECKING:
    from apiserver.server.configuration.authorization_config import WebhookSettings
    from apiserver.server.configuration.authorization_webhook import WebhookAuthorizer

MODES = get_args(AuthorizationMode)
RBAC_GROUP = "rbac.authorization.k8s.io"
ROLES = [(RBAC_GROUP, plural) for plural in ("roles", "clusterroles", "rolebindings", "clusterrolebindings")]


async def _forbid(access: AuthorizationRequest) -> Decision:
    return Decision(False, "Everything is forbidden.")  # as upstream, a later authorizer may still allow it


ALWAYS_DENY = Authorizer(_forbid, lambda user, namespace: ResolvedRules([]))


class AuthorizerChain:
    """The authorizers of a server. Await `start` before the first decision. Raises ValueError for unusable files.

    Attributes:
        authorizer: The whole chain.
        has_always_allow: Whether AlwaysAllow is in the chain. It allows whatever no earlier webhook denies.
        has_rbac: Whether RBAC is in the chain.
        roles: RBAC alone. In any chain, users hold only the permissions of their roles, and may grant no others. It is
            None for the mode AlwaysAllow, in which everybody may escalate.
    """

    def __init__(self, config: AccessConfig, registry: Registry, rbac_lag: Lag | None, egress: Egress) -> None:
        links: Sequence[str | WebhookSettings] = config.authorization_modes or ("AlwaysAllow",)
        if config.authorization_config or "Webhook" in links:
            from apiserver.server.configuration.authorization_config import load_chain

            with using_features(registry.features):
                links = load_chain(config)
        self.has_always_allow = "AlwaysAllow" in links
        self.has_rbac = "RBAC" in links
        self.authorizer = ALWAYS_ALLOW
        self.roles: Authorizer | None = None
        self._indexes: list[StoredIndex | CachedNodeGraph] = []
        self._webhooks: list[WebhookAuthorizer] = []
        if tuple(links) == ("AlwaysAllow",):
            return

        self.roles, index = build_rbac_authorizer(registry, rbac_lag)
        self._indexes.append(index)
        modes = {"AlwaysAllow": ALWAYS_ALLOW, "AlwaysDeny": ALWAYS_DENY, "RBAC": self.roles}
        if "Node" in links:
            modes["Node"], graph = build_node_authorizer(registry)
            self._indexes.append(graph)
        authorizers, at_start = [], []
        for link in links:
            authorizer = modes[link] if isinstance(link, str) else self._add_webhook(link, registry, egress)
            authorizers.append(authorizer)
            if link not in ("Node", "RBAC"):
                at_start.append(authorizer)
        whole = self.roles if tuple(links) == ("RBAC",) else _union(authorizers)
        self.authorizer = whole._replace(at_start=_union(at_start))

    def _add_webhook(self, settings: WebhookSettings, registry: Registry, egress: Egress) -> Authorizer:
        from apiserver.server.configuration.authorization_webhook import WebhookAuthorizer

        webhook = WebhookAuthorizer(settings, registry.clock, egress)
        self._webhooks.append(webhook)
        unknown = ResolvedRules([], "webhook authorizer does not support user rule resolution", is_incomplete=True)
        return Authorizer(webhook.decide, lambda user, namespace: unknown)

    async def start(self) -> None:
        """Reads the stored objects that decisions need. Propagates store errors."""
        for index in self._indexes:
            await index.start()

    async def stop(self) -> None:
        for index in self._indexes:
            await index.stop()
        for webhook in self._webhooks:
            await webhook.close()


def defer_authorizer(load: Callable[[], Awaitable[Authorizer]], find: Callable[[], Authorizer | None]) -> Authorizer:
    """Returns an authorizer that loads another one for the first decision about a user who is no administrator.

    Args:
        load: Loads the other authorizer, once, and returns it.
        find: Returns the other authorizer if it has been loaded.
    """

    async def decide(access: AuthorizationRequest) -> Decision:
        if is_superuser(access.user):
            return ALLOWED
        return await (await load()).decide(access)

    def rules(user: User, namespace: str) -> ResolvedRules:
        # Any other user has been authorized before asking for their rules.
        return (find() or (ALWAYS_ALLOW if is_superuser(user) else ALWAYS_DENY)).rules(user, namespace)

    return Authorizer(decide, rules, at_start=_union([]))


def build_rbac_authorizer(registry: Registry, lag: Lag | None) -> tuple[Authorizer, StoredIndex]:
    roles = auth.RoleIndex()
    stored = StoredIndex(registry, roles, ROLES, lag)

    async def decide(access: AuthorizationRequest) -> Decision:
        stored.refresh()
        if not access.needs_reason and roles.allows(access):
            return ALLOWED
        return roles.decide(access)

    def rules(user: User, namespace: str) -> ResolvedRules:
        stored.refresh()
        return roles.rules(user, namespace)

    return Authorizer(decide, rules), stored


def build_node_authorizer(registry: Registry) -> tuple[Authorizer, CachedNodeGraph]:
    graph = CachedNodeGraph(registry)
    with using_features(registry.features):
        authorizer = auth.NodeAuthorizer(graph, auth.read_default_role("system:node"))

    async def decide(access: AuthorizationRequest) -> Decision:
        if kubelet_node_name(access.user) is None:
            return NO_OPINION
        return authorizer.decide(access)

    unknown = ResolvedRules([], "node authorizer does not support user rule resolution", is_incomplete=True)

    def rules(user: User, namespace: str) -> ResolvedRules:
        return ResolvedRules([]) if kubelet_node_name(user) is None else unknown

    return Authorizer(decide, rules), graph


def _union(authorizers: Sequence[Authorizer]) -> Authorizer:
    async def decide(access: AuthorizationRequest) -> Decision:
        if is_superuser(access.user):
            return ALLOWED
        reasons, errors = [], []
        for authorizer in authorizers:
            decision = await authorizer.decide(access)
            if decision.allowed or decision.denied:
                return decision
            reasons.append(decision.reason)
            errors.append(decision.error)
        return Decision(False, "\n".join(filter(None, reasons)), error=aggregate(errors))

    def rules(user: User, namespace: str) -> ResolvedRules:
        resolutions = [authorizer.rules(user, namespace) for authorizer in authorizers]
        return ResolvedRules(
            [rule for resolved in resolutions for rule in resolved.rules],
            aggregate(resolved.error for resolved in resolutions),
            any(resolved.is_incomplete for resolved in resolutions),
        )

    return Authorizer(decide, rules)
