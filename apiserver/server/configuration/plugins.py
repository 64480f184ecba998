"""Admission plugins that depend on stored objects: webhooks, policies, LimitRanges and ResourceQuotas.

Upstream: apiserver/pkg/admission/configuration.
"""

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
    """The webhook admission plugins and their connections, which `close` releases. `decide` is the authorizer."""

    def __init__(
        self, registry: Registry, watches: ConfigurationWatches, addresses: ServiceAddresses, decide: Decide
    ) -> None:
        self._addresses = addresses
        self._calls: Any = None  # a WebhookClient, whose module loads aiohttp
        mutating = Webhooks(self.call, registry.versions_of, decide)
        validating = Webhooks(self.call, registry.versions_of, decide)
        watches.add_admission("mutatingwebhookconfigurations", mutating.configure)
        watches.add_admission("validatingwebhookconfigurations", validating.configure)
        self.plugins: tuple[Plugin, ...] = build_webhook_plugins(mutating, validating)

    async def call(self, client: Object, review: Object, timeout_s: float) -> object:
        """Posts a review to a webhook, and returns the decoded response. Raises CallError."""
        if self._calls is None:
            from apiserver.server.configuration.webhook_calls import WebhookClient  # noqa: PLC0415 - aiohttp is slow to load

            self._calls = WebhookClient(self._addresses)
        return await self._calls(client, review, timeout_s)

    async def close(self) -> None:
        if self._calls is not None:
            await self._calls.close()


def build_policy_plugins(registry: Registry, watches: ConfigurationWatches, decide: Decide) -> tuple[Plugin, ...]:
    """Builds the admission policy plugins, which `watches` configure. `decide` is the server's authorizer."""
    mutating = MutatingPolicies(registry.versions_of, decide)
    validating = ValidatingPolicies(registry.versions_of, decide)
    watches.add_admission("mutatingadmissionpolicies", mutating.configure)
    watches.add_admission("mutatingadmissionpolicybindings", mutating.configure_bindings)
    watches.add_admission("validatingadmissionpolicies", validating.configure)
    watches.add_admission("validatingadmissionpolicybindings", validating.configure_bindings)
    return mutating.build_plugin(), validating.build_plugin()


class EmptyResources:
    """Tracks which resources have no objects, so that writes can skip the lookup of LimitRanges or quotas.

    `plurals` are the core resources to track. Before the watches start, all of them count as non-empty.
    """

    def __init__(self, registry: Registry, watches: ConfigurationWatches, *plurals: str) -> None:
        self._registry = registry
        self._empty: set[str] = set()
        for plural in plurals:
            watches.add("", plural, partial(self._on_change, plural))

    def _on_change(self, plural: str, objects: list[Object]) -> None:
        if self.is_empty(plural) == bool(objects):
            (self._empty.discard if objects else self._empty.add)(plural)
            self._registry.invalidate_admission_chain()

    def is_empty(self, plural: str) -> bool:
        """Returns whether the resource has no objects."""
        return plural in self._empty
