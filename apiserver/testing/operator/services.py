"""Leads the API server's calls of Services to the operator's process, and checks that its webhooks respond.

No object is changed. With a Deployment, these are the Services whose selector matches its pod. Without one, they are the
Services of all webhooks, and the process gets controller-runtime's defaults: a port, and a directory with a certificate.
"""

from __future__ import annotations

import asyncio
import base64
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Object
from apiserver.errors import StatusError, service_unavailable
from apiserver.nodes.stand_ins import Dial
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import find_target_port
from apiserver.server.upstreams import Upstream, connect, tls_context
from kvcluster.support.security import pki

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

DEFAULT_PORT = 9443
DEFAULT_CERT_DIR = "k8s-webhook-server/serving-certs"
"""Where controller-runtime's webhook server looks for tls.crt and tls.key, in the directory for temporary files."""
_CONFIGURATIONS = ("mutatingwebhookconfigurations", "validatingwebhookconfigurations")


class Webhook(NamedTuple):
    """An admission or conversion webhook behind a Service. `is_required` means that requests fail without it."""

    title: str
    namespace: str
    service: str
    port: int
    ca_bundle: str
    is_required: bool


class PodServices:
    """The Services that lead to the process, between `open` and `close`.

    Args:
        cluster: The cluster.
        pod: The pod whose place the process takes; None without a Deployment.
        address: The pod's IP address, for messages.
        route: Connects a call of a Service. It may lead to the process of another pod.
        dial: Connects to the process of this pod.

    Attributes:
        blocking_webhook: Why a request has failed that needed a webhook of another Deployment; "" if none has.
    """

    def __init__(self, cluster: LocalBackend, pod: api.Pod | None, address: str, route: Dial, dial: Dial) -> None:
        self._registry = cluster.api_server.registry
        self._addresses = cluster.api_server.service_addresses
        self._pod = pod
        self._address = address
        self._route = route
        self._dial = dial
        self._assumed: set[tuple[str, str]] = set()  # the namespaces and names of the Services, without a Deployment
        self._ca_bundle = ""
        self._unserved: dict[tuple[str, str, int | str], str] = {}  # explanations, by namespace, Service and port
        self.blocking_webhook = ""

    async def open(self, temporary_dir: Path) -> None:
        """Takes the Services over. Without a Deployment, it writes a certificate into the process's TMPDIR."""
        if self._pod is None:
            self._assumed = {(webhook.namespace, webhook.service) for webhook in await self._list_webhooks()}
        else:
            await self._find_unserved_webhooks()
        if self._assumed:
            pair = pki.make_self_signed([f"{name}.{namespace}.svc" for namespace, name in sorted(self._assumed)])
            (temporary_dir / DEFAULT_CERT_DIR).mkdir(parents=True)
            pki.write_pair(temporary_dir / DEFAULT_CERT_DIR, "tls", pair)
            self._ca_bundle = base64.b64encode(pair.certificate).decode()
        self._addresses.resolvers.append(self._resolve)

    async def _find_unserved_webhooks(self) -> None:
        """Finds the required webhooks of other Deployments. They matter only if a request matches their rules."""
        for webhook in await self._list_webhooks():
            service = await self._registry.find_cached("services", webhook.namespace, webhook.service)
            if not webhook.is_required or service is None or self._selects_pod(service):
                continue
            selector = service["spec"].get("selector")
            for deployment in await self._registry.list_cached("deployments.apps", webhook.namespace):
                labels = deployment["spec"]["template"]["metadata"].get("labels") or {}
                if selector and selector.items() <= labels.items():
                    self._unserved[webhook.namespace, webhook.service, webhook.port] = (
                        f"the webhooks behind service {webhook.namespace}/{webhook.service} are served by a second "
                        f"Deployment, {deployment['metadata']['name']}, whose pods are only simulated; remove these "
                        "webhooks from the setup, or run their server yourself and put its URL into their clientConfig"
                    )

    def close(self) -> None:
        """Returns the Services to their endpoints."""
        if self._resolve in self._addresses.resolvers:
            self._addresses.resolvers.remove(self._resolve)

    def _resolve(
        self, namespace: str, name: str, service: Object | None, port: int | str, scheme: str
    ) -> Upstream | None:
        target = DEFAULT_PORT if (namespace, name) in self._assumed else self._find_target_port(service, port)
        if target is None:
            is_last = self._addresses.resolvers[-1] == self._resolve  # a test may run the other Deployment too
            if is_last and (namespace, name, port) in self._unserved:
                self.blocking_webhook = self._unserved[namespace, name, port]
                raise service_unavailable(self.blocking_webhook)
            return None
        url = f"{scheme}://{self._address}:{target}"
        return Upstream(url, f"{name}.{namespace}.svc", dial=self._route, ca_bundle=self._ca_bundle)

    def _selects_pod(self, service: Object | None) -> bool:
        if self._pod is None or service is None or not (selector := service["spec"].get("selector")):
            return False
        metadata = self._pod["metadata"]
        is_near = service["metadata"]["namespace"] == metadata["namespace"]
        return bool(is_near and selector.items() <= (metadata.get("labels") or {}).items())

    def _find_target_port(self, service: Object | None, port: int | str) -> int | None:
        if service is None or self._pod is None or not self._selects_pod(service):
            return None
        for offered in service["spec"].get("ports") or ():
            if port in (offered["port"], offered.get("name", "")):
                return find_target_port(offered, self._pod["spec"])
        return None

    async def list_own_webhooks(self) -> list[Webhook]:
        """Returns the webhooks that the process must serve. Without a Deployment, an optional one may be another's."""
        return [
            webhook
            for webhook in await self._list_webhooks()
            if (webhook.is_required and (webhook.namespace, webhook.service) in self._assumed)
            or self._selects_pod(await self._registry.find_cached("services", webhook.namespace, webhook.service))
        ]

    async def find_webhook_problem(self) -> str:
        """Returns "" if a TLS handshake succeeds for each of the process's webhooks, and otherwise a sentence.

        It sends no request, which the operator would log as an error, or act upon.
        """
        distinct = {webhook._replace(title=""): webhook for webhook in reversed(await self.list_own_webhooks())}
        for webhook in distinct.values():
            if reason := await self._try_handshake(webhook):
                return (
                    f"{webhook.title} does not respond behind service {webhook.namespace}/{webhook.service}: {reason}"
                )
        return ""

    async def _try_handshake(self, webhook: Webhook) -> str:
        """Returns why it fails, or ""."""
        if not (ca_bundle := self._ca_bundle or webhook.ca_bundle):
            return "its caBundle is empty"
        try:
            upstream = await self._addresses.resolve(webhook.namespace, webhook.service, webhook.port)
            if upstream.dial is not None:  # the process of another block must not answer for this one
                upstream = upstream._replace(dial=self._dial)
            transport, _ = await connect(upstream, tls_context(ca_bundle), asyncio.Protocol)
        except (ConnectionError, StatusError, ValueError) as error:
            return str(error)
        transport.close()
        return ""

    async def _list_webhooks(self) -> list[Webhook]:
        """Returns the webhooks behind Services, except those that `kube.route_service` has routed."""
        entries = [
            (f"webhook {entry['name']}", entry)
            for resource in _CONFIGURATIONS
            for configuration in await self._registry.list_cached(f"{resource}.admissionregistration.k8s.io")
            for entry in configuration.get("webhooks") or ()
        ]
        # The catalog has the conversion webhooks too. Decoding large CRDs would take longer than the rest of a start.
        for kind in self._registry.catalog.resources():
            # With one version, the webhook is never called, and need not work.
            if kind.is_custom and kind.conversion and len(kind.versions) > 1:
                entries.append((f"the conversion webhook of {kind.plural}.{kind.group}", kind.conversion))
        return [
            Webhook(
                title,
                service["namespace"],
                service["name"],
                service.get("port") or 443,
                entry["clientConfig"].get("caBundle") or "",
                entry.get("failurePolicy") != "Ignore",
            )
            for title, entry in entries
            if (service := (entry.get("clientConfig") or {}).get("service"))
            and self._addresses.find_override(service["namespace"], service["name"]) is None
        ]
