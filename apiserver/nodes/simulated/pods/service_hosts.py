"""What a client in a simulated pod finds under the name of a Service, as CoreDNS and kube-proxy would decide it.

    web                                the Service in the pod's namespace
    web.shop.svc[.cluster.local]       the Service in the namespace shop
    db-0.db.shop.svc[.cluster.local]   one of its ready endpoints

Any other name, even `web.shop`, could be a host outside the cluster. policy_hosts.py decides about those.

Specification: Kubernetes DNS-Based Service Discovery 1.0.1.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from typing import NamedTuple

from apiserver.client import InformerFactory, key_of
from apiserver.nodes.network_view import NetworkView
from apiserver.nodes.pods import hostname_of
from apiserver.nodes.simulated.shell import Host
from apiserver.objects import api
from apiserver.objects.semantics.dns_records import list_records
from apiserver.objects.semantics.network_policies import API_SERVER_PORTS
from apiserver.objects.semantics.routing import Routing, Source, find_service, route_service
from apiserver.objects.semantics.services import is_headless, service_key_of

_SHORT_NAME = re.compile(r"(?![0-9]+\Z)[a-z0-9_-]+")
"""A name without a dot. A number is an IPv4 address."""
_FULL_NAME = re.compile(r"([a-z0-9_.-]+)\.svc(?:\.cluster\.local\.?)?")
_LOCAL_NAMES = ("localhost", "ip6-localhost", "ip6-loopback")
"""They are in the /etc/hosts of every pod."""


class ServiceName(NamedTuple):
    """A host name, resolved as far as the pod's spec allows. `endpoint` is "" for the Service itself."""

    service_key: str
    endpoint: str = ""


def asks_cluster_dns(pod: api.Pod, host: str) -> bool:
    """Returns whether a pod uses cluster DNS, and has no alias for a host name."""
    spec = pod["spec"]
    policy = spec.get("dnsPolicy") or "ClusterFirst"
    has_cluster_dns = policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not spec.get("hostNetwork"))
    aliases = [name for alias in spec.get("hostAliases") or () for name in alias.get("hostnames") or ()]
    return has_cluster_dns and host not in aliases


def parse_service_name(pod: api.Pod, host: str) -> ServiceName | None:
    """Returns the Service that a lower-case host name stands for in a pod, or None if it may be anything else."""
    spec = pod["spec"]
    if not asks_cluster_dns(pod, host):
        return None
    if _SHORT_NAME.fullmatch(host):
        has_other_domains = bool((spec.get("dnsConfig") or {}).get("searches"))
        if has_other_domains or host in (*_LOCAL_NAMES, hostname_of(pod), spec.get("nodeName")):
            return None
        return ServiceName(f"{pod['metadata']['namespace']}/{host}")
    full_name = _FULL_NAME.fullmatch(host)
    if full_name is None:
        return None
    rest, _, namespace = full_name[1].rpartition(".")
    endpoint, _, service = rest.rpartition(".")
    if (endpoint, service, namespace) == (hostname_of(pod), spec.get("subdomain"), pod["metadata"]["namespace"]):
        return None  # The pod's own name is in its /etc/hosts, even while the pod is not ready.
    return ServiceName(f"{namespace}/{service}", endpoint)


class ServiceHosts:
    """Resolves the names of Services, and reports when a result changes.

    It watches Services and EndpointSlices only after the first `start`, so a cluster without such clients pays nothing.
    `on_change` is called with a watcher, as given to `watch`.
    """

    def __init__(self, informers: InformerFactory, on_change: Callable[[Hashable], object]) -> None:
        self._informers = informers
        self._on_change = on_change
        self._local_keys: set[str] = set()
        self._view: NetworkView | None = None
        self._hosts: dict[str, dict[ServiceName, Host | None]] = {}  # The watched names, by the key of their Service.
        self._watchers: dict[ServiceName, dict[Hashable, None]] = {}  # The inner dict serves as an ordered set.

    async def start(self) -> None:
        """Waits until the other methods can be called."""
        if self._view is None:
            services, slices = self._informers.informer(api.SERVICES), self._informers.informer(api.ENDPOINT_SLICES)
            self._view = NetworkView(services, slices)
            services.add_handler(on_change=self._service_changed, on_delete=self._service_changed)
            slices.add_handler(
                on_add=self._slices_changed, on_update=self._slices_changed, on_delete=self._slices_changed
            )
        await self._view.services.synced()
        await self._view.slices.synced()

    def find(self, name: ServiceName) -> Host | None:
        """Returns what a client finds under a name now, or None if that is unknown."""
        if name in self._watchers:
            return self._hosts[name.service_key][name]
        return self._resolve(name)

    @property
    def view(self) -> NetworkView:
        assert self._view is not None
        return self._view

    def list_addresses(self, name: ServiceName) -> list[str]:
        """Returns the addresses that DNS has for a name."""
        namespace, _, service = name.service_key.partition("/")
        records = list_records(self.view, [*filter(None, [name.endpoint]), service, namespace, "svc"]) or ()
        return [value for kind, value in records if kind in ("A", "AAAA")]

    def route_ports(self, source: Source, service: api.Service, address: str) -> dict[int, Routing]:
        """Returns the routing of each TCP port of a Service that does not refuse connections."""
        ports = [API_SERVER_PORTS[0], *(entry["port"] for entry in service["spec"].get("ports") or ())]
        routings = {port: route_service(self.view, source, service, address, port, "TCP") for port in ports}
        return {port: each for port, each in routings.items() if each.obstacle is None or each.obstacle.is_silent}

    def watch(self, name: ServiceName, watcher: Hashable) -> None:
        host = self.find(name)
        self._hosts.setdefault(name.service_key, {})[name] = host
        self._watchers.setdefault(name, {})[watcher] = None

    def unwatch(self, name: ServiceName, watcher: Hashable) -> None:
        watchers = self._watchers.get(name)
        if watchers is None:
            return
        watchers.pop(watcher, None)
        if not watchers:
            del self._watchers[name], self._hosts[name.service_key][name]
            if not self._hosts[name.service_key]:
                del self._hosts[name.service_key]

    def _service_changed(self, service: api.Service) -> None:
        self._refresh(key_of(service))

    def _slices_changed(self, *versions: api.EndpointSlice) -> None:
        for service_key in dict.fromkeys(map(service_key_of, versions)):
            self._refresh(service_key)

    def _refresh(self, service_key: str) -> None:
        """Most changes, such as a second ready pod, change nothing for a client, and do not reach the watchers."""
        hosts = self._hosts.get(service_key, {})
        # With this policy, the result also depends on the client's node.
        service = self.view.find_service(service_key)
        is_local = service is not None and service["spec"].get("internalTrafficPolicy") == "Local"
        was_local = service_key in self._local_keys
        (self._local_keys.add if is_local else self._local_keys.discard)(service_key)
        for name, before in list(hosts.items()):
            hosts[name] = self._resolve(name)
            if hosts[name] != before or is_local or was_local:
                for watcher in self._watchers[name]:
                    self._on_change(watcher)

    def _resolve(self, name: ServiceName) -> Host | None:
        service = find_service(self.view, name.service_key)
        if service is not None and service["spec"].get("type") == "ExternalName":
            return None
        if service is None or not (addresses := self.list_addresses(name)):
            return Host(resolves=False)
        if name.endpoint or is_headless(service["spec"]):
            return Host(
                resolves=True, ports=None
            )  # these names lead to a pod, so the ports of the Service do not matter
        return Host(resolves=True, ports=frozenset(self.route_ports(Source(), service, addresses[0])))
