"""Admission plugins that depend on stored objects: webhooks, policies, LimitRanges and ResourceQuotas.

Upstream: apiserver/pkg/admission/configuration.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import AnyObject, Object
from apiserver.server import admission  # loads the modules of policies and webhooks on first use
from apiserver.server.admission import CONNECT, CREATE, DELETE, UPDATE, Attributes, Plugin, PluginStep
from apiserver.server.auth import Decide
from apiserver.server.configuration.watches import ConfigurationWatches
from apiserver.server.registry import Registry
from apiserver.server.upstreams import Egress, ServiceAddresses

_WRITES = (CREATE, UPDATE, DELETE)


class _Configured:
    """The webhooks or policies of one phase, "mutate" or "validate". `build` creates them for the first stored object."""

    def __init__(self, phase: str, build: Callable[[], Any]) -> None:
        self._phase = phase
        self._build = build
        self._built: Any = None

    def configure(self, objects: list[Object]) -> None:
        if self._exists_for(objects):
            self._built.configure(objects)

    def configure_bindings(self, objects: list[Object]) -> None:
        if self._exists_for(objects):
            self._built.configure_bindings(objects)

    def _exists_for(self, objects: list[Object]) -> bool:
        if objects and self._built is None:
            self._built = self._build()
        return self._built is not None

    def build_plugin(self, name: str, operations: tuple[str, ...], *, sees_reviews: bool = False) -> Plugin:
        step = PluginStep(self._run, operations, applies_to=self._may_apply, sees_reviews=sees_reviews)
        return Plugin(name, mutate=(step,)) if self._phase == "mutate" else Plugin(name, validate=(step,))

    def _may_apply(self, operation: str, resource: Resource, subresource: str) -> bool:
        return self._built is not None and self._built.may_apply(operation, resource, subresource)

    def _run(self, attributes: Attributes) -> Awaitable[Any]:
        return getattr(self._built, self._phase)(attributes)


class StoredWebhooks:
    """The webhook admission plugins and their connections, which `close` releases. `decide` is the authorizer."""

    def __init__(
        self,
        registry: Registry,
        watches: ConfigurationWatches,
        addresses: ServiceAddresses,
        egress: Egress,
        decide: Decide,
    ) -> None:
        self._addresses = addresses
        self._egress = egress
        self._clock = registry.clock
        self._calls: Any = None  # a WebhookClient, whose module loads aiohttp
        mutating = _Configured("mutate", lambda: admission.Webhooks(self.call, registry.versions_of, decide))
        validating = _Configured("validate", lambda: admission.Webhooks(self.call, registry.versions_of, decide))
        watches.add_admission("mutatingwebhookconfigurations", mutating.configure)
        watches.add_admission("validatingwebhookconfigurations", validating.configure)
        self.plugins: tuple[Plugin, ...] = (
            mutating.build_plugin("MutatingAdmissionWebhook", (*_WRITES, CONNECT), sees_reviews=True),
            validating.build_plugin("ValidatingAdmissionWebhook", (*_WRITES, CONNECT), sees_reviews=True),
        )

    async def call(
        self, client: AnyObject, review: Object, timeout_s: float, *, may_fail: bool = False, name: str = ""
    ) -> object:
        """Posts a review to a webhook, and returns the decoded response. Raises CallError."""
        if self._calls is None:
            from apiserver.server.configuration.webhook_calls import WebhookClient  # noqa: PLC0415 - aiohttp is slow to load

            self._calls = WebhookClient(self._egress, self._addresses, clock=self._clock)
        return await self._calls(client, review, timeout_s, may_fail=may_fail, name=name)

    async def close(self) -> None:
        if self._calls is not None:
            await self._calls.close()


def build_policy_plugins(
    registry: Registry, watches: ConfigurationWatches, decide: Decide, delay_s: float
) -> tuple[Plugin, ...]:
    """Builds the admission policy plugins, which `watches` configure. `decide` is the server's authorizer.

    A changed policy or binding takes effect after `delay_s`.
    """
    mutating = _Configured("mutate", lambda: admission.MutatingPolicies(registry.versions_of, decide))
    validating = _Configured("validate", lambda: admission.ValidatingPolicies(registry.versions_of, decide))
    watches.add_admission("mutatingadmissionpolicies", mutating.configure, delay_s)
    watches.add_admission("mutatingadmissionpolicybindings", mutating.configure_bindings, delay_s)
    watches.add_admission("validatingadmissionpolicies", validating.configure, delay_s)
    watches.add_admission("validatingadmissionpolicybindings", validating.configure_bindings, delay_s)
    return (
        mutating.build_plugin("MutatingAdmissionPolicy", _WRITES),
        validating.build_plugin("ValidatingAdmissionPolicy", (*_WRITES, CONNECT)),
    )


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
