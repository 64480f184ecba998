"""The operator's pod: a local command with what its Deployment would give it.

                    with namespaces                  without them                   without a Deployment
variables, flags    the container's                  the container's                none
volumes             at their mount paths             elsewhere; flags lead there    a certificate in TMPDIR
credentials         in-cluster                       KUBECONFIG                     KUBECONFIG
network             its pod's                        the host's                     the host's
Services lead to    their target ports               their target ports             port 9443
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from apiserver.client import Object
from apiserver.nodes.stand_ins import Dial
from apiserver.sandbox.host_pod import find_host_pod_obstacle
from apiserver.testing.operator.services import DEFAULT_CERT_DIR, DEFAULT_PORT, PodServices
from apiserver.testing.processes.container import (
    choose_container,
    choose_pod,
    describe_unapplied_fields,
    list_omissions,
    with_template,
)
from apiserver.testing.processes.faster_clock import FasterClock
from apiserver.testing.processes.obstacles import describe_fallbacks
from apiserver.testing.processes.process import PodProcess
from apiserver.testing.processes.process_pod import LOCALHOST, ApiRoute, ContainerPlan, ProcessPod
from apiserver.testing.processes.program import Program
from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend
    from apiserver.testing.pod_network.network import PodNetwork

WEBHOOK_POLL_S = 0.05
WEBHOOK_BACKOFF = 1.05
"""The first interval between attempts to reach the webhooks of a new process, and the factor by which it grows.

A start is delayed by at most a twentieth, and failed handshakes do not push all else out of the operator's log.
"""
NO_KUBECONFIG = (
    "Like a real pod, the process has only in-cluster credentials: there is no $KUBECONFIG and no ~/.kube/config. If it needs "
    'a kubeconfig, write {kubeconfig} in an argument or in `env`, as in env={"KUBECONFIG": "{kubeconfig}"}. '
    "On a command line, write `--env KUBECONFIG={kubeconfig}`."
)


def describe_limitations(deployment: Object | None) -> str:
    """Returns one sentence on what the operator's process lacks, compared with a pod; "" if nothing."""
    if deployment is None:
        return (
            "Without a Deployment, the operator has no ServiceAccount, volumes or in-cluster configuration, and webhooks "
            f"must listen on port {DEFAULT_PORT} with the certificate in $TMPDIR/{DEFAULT_CERT_DIR}."
        )
    omissions = list_omissions(deployment)
    if obstacle := find_host_pod_obstacle():
        lacks = (
            "it shares the host's ports, has no in-cluster configuration, and finds volumes only by flags and variables"
        )
        return f"The operator runs without user namespaces ({obstacle}), so {'; '.join([lacks, *omissions])}."
    sentences = [f"In the operator's pod, {', and '.join(omissions)}."] if omissions else []
    if fallbacks := describe_fallbacks():
        sentences.append(fallbacks[0].upper() + fallbacks[1:])
    return " ".join(sentences)


def describe_unapplied(deployment: Object, *, calls_probes: bool) -> str:
    """Returns one sentence on the fields of a Deployment that do not apply on this host; "" if there are none."""
    return describe_unapplied_fields(deployment, calls_probes=calls_probes, is_isolated=not find_host_pod_obstacle())


async def find_address_warning(cluster: LocalBackend, deployment: Object | None) -> str:
    """Returns a warning if a real pod would find the API server at an IPv6 address; otherwise "".

    Without a Deployment or without user namespaces, the process has no KUBERNETES_SERVICE_HOST, and there is no warning.
    """
    if deployment is None:
        return ""
    service = await cluster.api_server.registry.find_cached("services", "default", "kubernetes")
    if service is None or ":" not in service["spec"]["clusterIP"]:
        return ""
    if await asyncio.to_thread(find_host_pod_obstacle):
        return ""
    return (
        f"The cluster's Services are IPv6, but the operator's process gets an IPv4 address: KUBERNETES_SERVICE_HOST is "
        f"{LOCALHOST} instead of {service['spec']['clusterIP']}. So this run does not show that the operator works with IPv6."
    )


class OperatorPod(ProcessPod):
    """Runs one process of the operator at a time, in the cluster's event loop. It does not survive a restore.

    Args:
        cluster: The cluster.
        deployment: The operator's Deployment as it is stored, or None.
        program: The operator's command.
        log: The file to which the output of all processes is appended.
        pod: The pod whose place they take. By default, it is the Deployment's newest pod at the first `start`.
        route: Connects the calls of the pod's Services. By default, they lead to this pod's process.
        network: The network that the pod joins, or None.
        warn: Gets the warnings for the test.

    Attributes:
        webhook_problem: Why the webhooks of the process do not respond yet, as a sentence; "" once they have.
        has_webhooks: Whether the process serves webhooks. It is valid after the first `start`.
        credentials_hint: Sentences with the way out for a process that has sent no request; "" if it has a kubeconfig.
    """

    def __init__(
        self,
        cluster: LocalBackend,
        deployment: Object | None,
        program: Program,
        log: Path,
        pod: Object | None = None,
        route: Dial | None = None,
        *,
        network: PodNetwork | None,
        warn: Callable[[str], object],
    ) -> None:
        super().__init__(cluster, program, log, network, warn)
        self.webhook_problem = ""
        self.has_webhooks = False
        self.credentials_hint = ""
        self._deployment = deployment
        self._pod = pod
        self._owns_pod = pod is not None
        self._route = route or self.dial
        self._services: PodServices | None = None

    @property
    def limitations(self) -> str:
        """One sentence on what the process lacks, compared with a pod; "" if nothing."""
        return describe_limitations(self._deployment)

    @property
    def unapplied_fields(self) -> str:
        """One sentence on the fields of the Deployment that do not apply under `run_operator`; "" if there are none."""
        if self._deployment is None:
            return ""
        return describe_unapplied(self._deployment, calls_probes=True)

    @property
    def blocking_webhook(self) -> str:
        """A sentence with the way out, once a request has needed a webhook of another Deployment; "" until then."""
        return "" if self._services is None else self._services.blocking_webhook

    @property
    def needs_host_port(self) -> bool:
        """Whether the webhooks listen on a fixed port of the host, so that no other run may take place meanwhile."""
        return self.has_webhooks and not self.has_own_network

    async def start(
        self,
        name: str,
        kubeconfig: dict[str, Any],
        clock: FasterClock | None = None,
    ) -> PodProcess:
        """Starts a process, and begins to check that its webhooks respond. See `ProcessPod.start`."""
        services = self._services or await self.open()
        self.has_webhooks = await self.serves_webhooks()
        process = await super().start(name, kubeconfig, clock)
        self.credentials_hint = "" if process.has_kubeconfig else NO_KUBECONFIG
        self.webhook_problem = "its webhooks have not been called yet" if self.has_webhooks else ""
        self._tasks.keep_running(partial(self._await_webhooks, services), "wait for the operator's webhooks")
        return process

    async def serves_webhooks(self) -> bool:
        """Returns whether webhooks lead to the process now. A scenario may have routed them elsewhere since `start`."""
        return self._services is not None and bool(await self._services.list_own_webhooks())

    async def open(self) -> PodServices:
        """Takes over the pod's Services. The first `start` calls it, unless the owner has."""
        pod = None
        if self._deployment is not None:
            if self._pod is None:
                pods = await self.cluster.api_server.registry.list_cached(
                    "pods", self._deployment["metadata"]["namespace"]
                )
                self._pod = choose_pod(self._deployment, pods)
            pod = with_template(self._pod, self._deployment["spec"]["template"])
            is_isolated = not await asyncio.to_thread(find_host_pod_obstacle)
            await self.enter(
                ContainerPlan(
                    pod,
                    choose_container(pod),
                    "the operator's pod",
                    ApiRoute.DIRECT,
                    is_isolated,
                    self._owns_pod,
                    needs_token=True,
                )
            )
        self._services = PodServices(self.cluster, pod, self.address, self._route, self.dial)
        self._cleanup.callback(self._services.close)
        await self._services.open(self._directory)
        return self._services

    async def _await_webhooks(self, services: PodServices) -> None:
        interval_s = WEBHOOK_POLL_S
        while self.webhook_problem:
            await unpatched.sleep(interval_s)
            interval_s *= WEBHOOK_BACKOFF
            self.webhook_problem = await services.find_webhook_problem()
