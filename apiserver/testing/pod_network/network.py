"""The network of one control plane: which pods have a link, and when the router and the gateway run.

A link outlasts the processes of its pod, as a pod's sandbox does, so the kernel still delivers what a process has sent before its
exit. For that, it also outlasts the pod, by at most LINGER_S.

The router starts with the first process of the rule `run`. For an operator it starts with the first packet, because most
operators talk only to the API server, which they reach directly.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from ipaddress import IPv4Network
from random import Random
from typing import TYPE_CHECKING

from apiserver.client import Informer, InformerFactory, is_finished, key_of
from apiserver.errors import ORDINARY_ERRORS
from apiserver.features.delays import DELAY_TABLES
from apiserver.nodes.endpoint_lag import EndpointLag
from apiserver.nodes.network_view import NetworkView
from apiserver.nodes.simulated.node.addresses import POD_NETWORK
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import API_SERVER_KEY, Policies, list_addresses, list_slice_endpoints
from apiserver.objects.semantics.routing import list_cluster_addresses
from apiserver.sandbox.pod_link import NoLinkError, open_link
from apiserver.sandbox.pod_link_init import GATEWAY
from apiserver.testing.pod_network.attempts import Attempts
from apiserver.testing.pod_network.decisions import Decider, Facts
from apiserver.testing.pod_network.links import Link
from apiserver.testing.pod_network.router import Router
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

USER_AGENT = "kube-proxy/kvcluster"
LINGER_S = 5.0
"""For how many real seconds an ended pod can still send. A kubelet removes a pod's network a few seconds after its last exit."""
LINGER_POLL_S = 0.05
NO_IPV6 = "The network of processes has only IPv4, so a process cannot reach the IPv6 address of a Service or of a pod."
WITHOUT_NETWORK = (
    "A process reaches only the API server, and the URLs with localhost in its command and in `env`. "
    "It reaches no other pod and no other container of its pod, because {reason}."
)


class PodNetwork:
    """Each owner of processes calls `acquire` first and `release` last. In between, its containers `join` and `leave`."""

    def __init__(self, cluster: LocalBackend, attempts: Attempts) -> None:
        self._cluster = cluster
        self._attempts = attempts
        self._stand_ins = cluster.planes.current.builtin.stand_ins
        self._owners = 0
        self._links: dict[str, Link] = {}  # by address
        self._lingering: set[Link] = set()  # those of ended pods, which get no new connection
        self._addresses_of_processes: set[str] = set()  # including those of closed links
        self._joining = asyncio.Lock()
        self._tasks = Tasks(lambda error: None, expected=(NoLinkError, *ORDINARY_ERRORS))  # `join` raises these
        self._cleanup = AsyncExitStack()
        self._starting: asyncio.Task[None] | None = None
        self._router: Router | None = None
        self._pods: Informer[api.Pod] | None = None
        self._policies: Policies | None = None  # None after a change

    @classmethod
    def acquire(cls, cluster: LocalBackend) -> PodNetwork:
        """Returns the network of the cluster's present control plane."""
        operators = cluster.operators
        operators.attempts = operators.attempts or Attempts()
        network = operators.network = operators.network or cls(cluster, operators.attempts)
        assert isinstance(network, PodNetwork)
        network._owners += 1
        return network

    async def release(self) -> None:
        """The last call closes all links, so that no device and no socket is left."""
        self._owners -= 1
        if not self._owners:
            self._cluster.operators.network = None
            await finish(self._close())

    async def _close(self) -> None:
        await self._tasks.stop()
        try:
            await self._cleanup.aclose()
        finally:
            links = [*self._lingering, *self._links.values()]
            for link in sorted(links, key=lambda link: link.pod is None):  # the gateway is last
                self._close_link(link)

    # ---- links ----

    async def join(self, pod: api.Pod, container: str, address: str, *, is_lazy: bool) -> Link | None:
        """Returns the link of a pod, or None if this host cannot have one. With `is_lazy`, the router need not run yet."""
        async with self._joining:
            try:
                if not is_lazy:
                    await asyncio.shield(self._start())
                link = self._links.get(address)
                if link is None or not _is_shared(link, pod):
                    link = Link(await open_link(address), address, pod)
                    self._add_link(link)
            except NoLinkError as error:
                self._attempts.add_note(WITHOUT_NETWORK.format(reason=error))
                return None
        link.pod = pod
        link.users += 1
        link.containers.add(container)
        return link

    def leave(self, link: Link) -> None:
        link.users -= 1
        self._close_if_unused(link)

    def _add_link(self, link: Link) -> None:
        replaced, self._links[link.address] = self._links.get(link.address), link
        if replaced is not None:
            self._close_if_unused(replaced)
        self._addresses_of_processes.add(link.address)
        self._listen(link)

    def _listen(self, link: Link) -> None:
        loop = asyncio.get_running_loop()
        link.is_down = self._stand_ins.has_node_failed(link.node)
        if self._router is not None:
            loop.add_reader(link.opened.wire.fileno(), self._router.read, link)
        else:
            loop.add_reader(link.opened.wire.fileno(), self._start_for, link)

    def _start_for(self, link: Link) -> None:
        """Leaves the first packet in the link's queue until the router runs."""
        asyncio.get_running_loop().remove_reader(link.opened.wire.fileno())
        self._start()

    def _close_if_unused(self, link: Link) -> None:
        if link.users or link.pod is None or link in self._lingering:
            return
        pod = None if self._pods is None else self._pods.store.find(key_of(link.pod))
        is_alive = pod is not None and _is_shared(link, pod) and not is_finished(pod)
        has_moved = pod is not None and link.address not in (list_addresses(pod) or [link.address])  # after a reboot
        if is_alive and not has_moved and self._links.get(link.address) is link:
            return
        if has_moved or not self._is_sending(link):
            self._close_link(link)
            return
        if self._links.get(link.address) is link:
            del self._links[link.address]
        self._lingering.add(link)
        self._tasks.start(self._close_when_sent(link), "last data of a pod")

    def _is_sending(self, link: Link) -> bool:
        if self._router is None or link.is_down:
            return False
        self._router.read(link)
        return self._router.flows.is_sending(link)

    async def _close_when_sent(self, link: Link) -> None:
        deadline_s = unpatched.monotonic() + LINGER_S
        while self._is_sending(link) and unpatched.monotonic() < deadline_s:  # noqa: ASYNC110 - keeps the router simple
            await unpatched.sleep(LINGER_POLL_S)
        self._close_link(link)

    def _close_link(self, link: Link) -> None:
        asyncio.get_running_loop().remove_reader(link.opened.wire.fileno())
        if self._router is not None:
            self._router.forget(link)
        if self._links.get(link.address) is link:
            del self._links[link.address]
        self._lingering.discard(link)
        link.opened.close()

    def _on_pod_changed(self, pod: api.Pod) -> None:
        for link in [link for link in self._links.values() if not link.users and _is_shared(link, pod)]:
            self._close_if_unused(link)

    def _on_node_health_changed(self) -> None:
        for link in (*self._links.values(), *self._lingering):
            link.is_down = self._stand_ins.has_node_failed(link.node)

    # ---- the router and the gateway ----

    def _start(self) -> asyncio.Task[None]:
        self._starting = self._starting or self._tasks.start(self._open(), "start of the network of processes")
        return self._starting

    async def _open(self) -> None:
        from apiserver.testing.pod_network.gateway import PORTS, Gateway  # noqa: PLC0415 - dnspython is slow to load

        cluster = self._cluster
        self._links[GATEWAY] = Link(await open_link(GATEWAY, PORTS), GATEWAY, None)
        informers = InformerFactory(cluster.client(user_agent=USER_AGENT), cluster.timers)
        pods, namespaces = informers.informer(api.PODS), informers.informer(api.NAMESPACES)
        policies = informers.informer(api.NETWORK_POLICIES)
        view = NetworkView(informers.informer(api.SERVICES), informers.informer(api.ENDPOINT_SLICES))
        view.add_hosts(pods, informers.informer(api.NODES))
        view.services.add_handler(on_change=self._note_ipv6)
        policies.add_handler(on_change=self._forget_policies, on_delete=self._forget_policies)
        namespaces.add_handler(on_change=self._forget_policies)
        await self._cleanup.enter_async_context(informers)
        await informers.synced()

        def read_policies() -> Policies:
            if self._policies is None:
                api_endpoints = list_slice_endpoints(view.list_slices(API_SERVER_KEY))
                self._policies = Policies(policies.store.objects(), namespaces.store.find, api_endpoints)
            return self._policies

        def find_latest(pod: api.Pod) -> api.Pod:
            latest = pods.store.find(key_of(pod))
            return latest if latest is not None and latest["metadata"]["uid"] == pod["metadata"]["uid"] else pod

        overrides = cluster.api_server.service_addresses.overrides
        config = cluster.api_server.config
        inside = [
            POD_NETWORK,
            *(IPv4Network(cidr, strict=False) for cidr in config.service_networks if ":" not in cidr),
        ]
        facts = Facts(view, self._links, overrides, read_policies, find_latest, self._stand_ins.has_node_failed, inside)
        EndpointLag(view, DELAY_TABLES[config.delays].proxy_sync_s, self._tasks, self._addresses_of_processes).start()
        router = Router(Decider(facts, Random(cluster.settings.seed)), view, self._attempts, cluster.timers)
        await Gateway(self._links, router, view, self._attempts).open(cluster.planes.listener, self._cleanup)

        self._router, self._pods = router, pods
        pods.add_handler(on_change=self._on_pod_changed, on_delete=self._on_pod_changed)
        self._stand_ins.node_listeners.append(self._on_node_health_changed)
        self._cleanup.callback(self._stand_ins.node_listeners.remove, self._on_node_health_changed)
        for link in self._links.values():
            self._listen(link)

    def _forget_policies(self, _: object) -> None:
        self._policies = None

    def _note_ipv6(self, service: api.Service) -> None:
        if any(":" in address for address in list_cluster_addresses(service)):
            self._attempts.add_note(NO_IPV6)


@asynccontextmanager
async def using_network(cluster: LocalBackend) -> AsyncIterator[PodNetwork]:
    network = PodNetwork.acquire(cluster)
    try:
        yield network
    finally:
        await network.release()


def _is_shared(link: Link, pod: api.Pod) -> bool:
    """Returns whether a link belongs to a pod. The pods with `hostNetwork` on one node share a link."""
    if link.pod is None:
        return False
    if link.pod["spec"].get("hostNetwork"):
        return bool(pod["spec"].get("hostNetwork")) and pod["spec"].get("nodeName") == link.node
    return link.pod["metadata"]["uid"] == pod["metadata"]["uid"]
