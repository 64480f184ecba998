"""Admission plugins that depend on stored objects: webhooks, policies, LimitRanges and ResourceQuotas."""

from __future__ import annotations

from functools import partial
from typing import Any

from apiserver.objects.meta import Object
from apiserver.server.admission import (
    Decide,
    MutatingPolicies,
    Plugin,
    ValidatingPolicies,
    Webhooks,
    build_webhook_plugins,
)
from apiserver.server.configuration.watches import ConfigurationWatches
from apiserver.server.registry import Registry
from apiserver.server.upstreams import ServiceAddresses


class StoredWebhooks:
    """The admission plugins for webhooks, and their connections. decide: the server's authorizer. Must be closed."""

    def __init__(
        self, registry: Registry, watches: ConfigurationWatches, addresses: ServiceAddresses, decide: Decide
    ) -> None:
        self._addresses = addresses
        self._calls: Any = None  # a WebhookCalls, whose module loads aiohttp
        mutating = Webhooks(self.call, registry.versions_of, decide)
        validating = Webhooks(self.call, registry.versions_of, decide)
        watches.add_admission("mutatingwebhookconfigurations", mutating.configure)
        watches.add_admission("validatingwebhookconfigurations", validating.configure)
        self.plugins: tuple[Plugin, ...] = build_webhook_plugins(mutating, validating)

    async def call(self, client: Object, review: Object, timeout_s: float) -> object:
        """See WebhookCalls."""
        if self._calls is None:
            from apiserver.server.configuration.webhook_calls import WebhookCalls  # loads aiohttp

            self._calls = WebhookCalls(self._addresses)
        return await self._calls(client, review, timeout_s)

    async def close(self) -> None:
        if self._calls is not None:
            await self._calls.close()


def build_policy_plugins(registry: Registry, watches: ConfigurationWatches, decide: Decide) -> tuple[Plugin, ...]:
    """The admission plugins for policies, which `watches` configure. decide: the server's authorizer."""
    mutating = MutatingPolicies(registry.versions_of, decide)
    validating = ValidatingPolicies(registry.versions_of, decide)
    watches.add_admission("mutatingadmissionpolicies", mutating.configure)
    watches.add_admission("mutatingadmissionpolicybindings", mutating.configure_bindings)
    watches.add_admission("validatingadmissionpolicies", validating.configure)
    watches.add_admission("validatingadmissionpolicybindings", validating.configure_bindings)
    return mutating.build_plugin(), validating.build_plugin()


class EmptyResources:
    """Tracks which resources have no objects, so that writes in a cluster without LimitRanges or quotas need not look for them.

    plurals: resources of the core group to track. Before the watches start, all of them count as having objects.
    """

    def __init__(self, registry: Registry, watches: ConfigurationWatches, *plurals: str) -> None:
        self._registry = registry
        self._lacking: set[str] = set()
        for plural in plurals:
            watches.add("", plural, partial(self._note, plural))

    def _note(self, plural: str, objects: list[Object]) -> None:
        if self.lacks(plural) == bool(objects):
            (self._lacking.discard if objects else self._lacking.add)(plural)
            self._registry.renew_admission()

    def lacks(self, plural: str) -> bool:
        """Whether the resource has no objects."""
        return plural in self._lacking
