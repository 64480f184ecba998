"""The service resolver: finds an endpoint of the Service that a webhook configuration or an APIService names.

    the address that a test has set ─► else a local process ─► else a ready endpoint ─┬─ a pod: through its kubelet
                                                                                      └─ another server: directly

Upstream: apiserver/pkg/util/proxy, which is also the source of the messages.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import SystemRandom
from socket import socket as Socket
from typing import NamedTuple, Protocol, cast
from urllib.parse import urlsplit

from apiserver.errors import not_found, service_unavailable
from apiserver.objects import api
from apiserver.objects.meta import Object, check_dns1123_label
from apiserver.objects.semantics.network_policies import API_SERVER_ADDRESS, API_SERVER_KEY
from apiserver.objects.semantics.routing import list_candidates
from apiserver.objects.semantics.services import SERVICE_NAME


class ServiceLister(Protocol):
    """Finds objects; see `admission.chain.ObjectLister`."""

    async def find_cached(self, resource_name: str, namespace: str, name: str) -> Object | None: ...

    async def list_cached(self, resource_name: str, namespace: str = "") -> list[Object]: ...


class Upstream(NamedTuple):
    """A server that the API server calls.

    Attributes:
        url: The scheme, host and port, without a path.
        server_name: The name that its certificate must have; "" for the host of `url`.
        socket: The Unix socket of the kubelet to connect through; "" to connect directly.
        pod: The pod ("NAMESPACE/NAME") that the kubelet connects to; "" if the kubelet itself is the server.
        dial: Connects to a port of a local process that takes the place of a pod; None for other servers.
        ca_bundle: What a webhook's certificate is verified with, instead of its caBundle; "" for that.
        purpose: Why the API server connects to `pod`, as a noun phrase. A simulated node, which must reject the connection,
            reports that as a failure of the simulation, unless this is "".
        was_replaced: Whether a process of the test took the place of `pod`, and has stopped. The pod then counts as down.
    """

    url: str
    server_name: str = ""
    socket: str = ""
    pod: str = ""
    dial: Callable[[int], Awaitable[Socket]] | None = None
    ca_bundle: str = ""
    purpose: str = ""
    was_replaced: bool = False

    def needed_for(self, purpose: str) -> Upstream:
        """Returns the server for a client's request, which must not fail only because the pod is simulated."""
        return self if self.was_replaced else self._replace(purpose=purpose)


Resolver = Callable[[str, str, Object | None, int | str, str], Upstream | None]
"""Takes a Service's namespace, name and object (None if it does not exist), a port and a scheme. None passes it on."""


class ServiceAddresses:
    """Resolves Services to servers. `kubelet_socket_path` returns the path of a Node's kubelet socket, or ""."""

    def __init__(self, objects: ServiceLister, kubelet_socket_path: Callable[[Object], str]) -> None:
        self._objects = objects
        self._socket_of = kubelet_socket_path
        self.overrides: dict[str, str] = {}
        """The URLs of `set_override`, by "NAMESPACE/NAME"."""
        self.resolvers: list[Resolver] = []
        """Those of the local processes that take the place of pods. They are asked before the endpoints."""
        self._taken_over: set[tuple[str, str]] = set()  # the namespaces and names of the Services that they have served

    def set_override(self, service: str, url: str) -> None:
        """Overrides the address of the Service "NAMESPACE/NAME", which need not exist.

        `url` is an http or https URL, or "" to remove the override. Raises ValueError.
        """
        namespace, _, name = service.partition("/")
        if check_dns1123_label(namespace) or check_dns1123_label(name):  # no Service could ever use such a route
            advice = "without a port; the URL is used for all ports" if ":" in name else 'such as "default/web"'
            raise ValueError(f"service {service!r}: expected NAMESPACE/NAME, {advice}")
        parsed = urlsplit(url)
        if url and (parsed.scheme not in ("http", "https") or not parsed.hostname or parsed.path.strip("/")):
            raise ValueError(f"url {url!r}: expected http://HOST:PORT or https://HOST:PORT")
        self.overrides.pop(service, None)
        if url:
            self.overrides[service] = url.rstrip("/")

    def find_override(self, namespace: str, name: str) -> Upstream | None:
        """Returns the override that the `set_override` method has set for a Service, or None."""
        url = self.overrides.get(f"{namespace}/{name}")
        return None if url is None else Upstream(url, f"{name}.{namespace}.svc")

    async def resolve(
        self, namespace: str, name: str, port: int | str = 443, scheme: str = "https", *, only_in_cluster: bool = False
    ) -> Upstream:
        """Finds a server behind a Service. Raises NotFound or ServiceUnavailable.

        `port` is a port number or name of the Service, or "" for the unnamed port.

        `only_in_cluster` ignores the type ExternalName, and endpoints with a host name. Use it for requests of users,
        who must not reach every host that the API server can.
        """
        named = self.find_override(namespace, name)
        if named is not None:
            return named
        service = await self._objects.find_cached("services", namespace, name)
        for resolver in self.resolvers:
            if (local := resolver(namespace, name, service, port, scheme)) is not None:
                self._taken_over.add((namespace, name))
                return local
        if service is None:
            raise not_found("", "service", name)
        spec = service["spec"]
        if spec.get("type") == "ExternalName" and not only_in_cluster:
            return Upstream(f"{scheme}://{spec['externalName']}:{port or 443}", f"{name}.{namespace}.svc")
        ports = [
            service_port
            for service_port in spec.get("ports") or ()
            if port in (service_port["port"], service_port.get("name", ""))
        ]
        if not ports and isinstance(port, int):
            raise service_unavailable(f'no service port {port} found for service "{name}"')
        slices = await self._objects.list_cached("endpointslices.discovery.k8s.io", namespace)
        own = [
            endpoint_slice
            for endpoint_slice in slices
            if (endpoint_slice["metadata"].get("labels") or {}).get(SERVICE_NAME) == name
        ]
        if only_in_cluster:
            own = [endpoint_slice for endpoint_slice in own if endpoint_slice.get("addressType") != "FQDN"]
        candidates = list_candidates(cast("list[api.EndpointSlice]", own), ports[0]) if ports else ()
        ready = [candidate for candidate in candidates if candidate.is_ready]  # unlike kube-proxy, no terminating ones
        if not ready:
            raise service_unavailable(f'no endpoints available for service "{name}"')
        chosen = SystemRandom().choice(ready)  # as in kube-apiserver
        host, number = chosen.endpoint
        if f"{namespace}/{name}" == API_SERVER_KEY and host == API_SERVER_ADDRESS:
            host = "127.0.0.1"
        upstream = Upstream(
            f"{scheme}://[{host}]:{number}" if ":" in host else f"{scheme}://{host}:{number}", f"{name}.{namespace}.svc"
        )
        if not chosen.pod or not chosen.node:
            return upstream
        node = await self._objects.find_cached("nodes", "", chosen.node)
        socket = "" if node is None else self._socket_of(node)
        if not socket:
            return upstream
        was_replaced = (namespace, name) in self._taken_over
        return upstream._replace(socket=socket, pod=f"{namespace}/{chosen.pod}", was_replaced=was_replaced)
