"""The API server's kubelet client: finds and connects to the kubelet of a pod's node.

    a real node        HTTPS at the address and port in the Node's status, with a client certificate
    a simulated node   a Unix socket, whose path is in an annotation of the Node

The socket's file name is fixed: otherwise any user who may write Nodes could make the API server connect to the socket
of another process.

Upstream: pkg/kubelet/client. The messages follow LogLocation in pkg/registry/core/pod/strategy.go.
"""

# ruff: noqa: PLC0415 - aiohttp is slow to load

from __future__ import annotations

import ssl
from base64 import b64encode
from collections.abc import Callable, Iterable
from functools import cached_property
from pathlib import PurePath
from typing import TYPE_CHECKING

from apiserver.config import KubeletConfig
from apiserver.errors import StatusError, bad_request, internal_error
from apiserver.objects.meta import Object
from apiserver.protocols.kubelet_socket import SOCKET_ANNOTATION, SOCKET_NAME
from apiserver.server.registry import Registry
from apiserver.server.upstreams import Upgrade, Upstream, open_session, tls_context, upgrade
from kvcluster.support.files.user_files import read_file
from kvcluster.support.http_errors import describe_http_error

if TYPE_CHECKING:
    import aiohttp

    from apiserver.server.http.proxy.reverse_proxy import ProxiedBody

HOST = "http://kubelet"
"""The base URL of a kubelet. The host name is never resolved."""
KUBELET_PORT = 10250
CONNECT_S = 5.0
"""The timeout for reaching a kubelet. It allows for two lost SYNs (1 s + 2 s); then the request fails."""
MAX_REJECTION_BYTES = 64 * 1024
"""The rest of a kubelet's error message is not read. Such a message is one line."""


def choose_container(pod: Object, requested: str) -> str:
    """Returns `requested`, or the pod's only container if `requested` is "". Raises BadRequest if it is missing or ambiguous."""
    spec, name = pod["spec"], pod["metadata"]["name"]
    fields = ("initContainers", "containers", "ephemeralContainers")
    names = [container["name"] for field in fields for container in spec.get(field) or ()]
    if requested:
        if requested in names:
            return requested
        raise bad_request(f"container {requested} is not valid for pod {name}")
    if len(spec["containers"]) == 1:
        return str(spec["containers"][0]["name"])
    raise bad_request(f"a container name must be specified for pod {name}, choose one of: [{' '.join(names)}]")


def kubelet_socket_path(node: Object) -> str:
    """Returns the path of the kubelet's socket; "" if the Node does not name a valid one."""
    path = str((node["metadata"].get("annotations") or {}).get(SOCKET_ANNOTATION, ""))
    return path if PurePath(path).name == SOCKET_NAME else ""


class Kubelets:
    """Finds kubelets and connects to them.

    Args:
        registry: The server's registry.
        config: The connection settings for the kubelets of real nodes.
        certificate: Returns the client certificate and key in PEM, or b"". It is used if `config` names no file.
    """

    def __init__(self, registry: Registry, config: KubeletConfig, certificate: Callable[[], bytes]) -> None:
        self._registry = registry
        self._config = config
        self._certificate = certificate

    async def find(self, name: str) -> Upstream:
        """Returns the kubelet of a node. Raises NotFound, or InternalError if the Node has no address."""
        nodes = self._registry.catalog.builtin("", "v1", "nodes")
        kubelet = self.locate((await self._registry.get(nodes, "", name)).obj)
        if kubelet is None:
            raise internal_error(f"no preferred addresses found; known addresses: [] (node {name})")
        return kubelet

    def locate(self, node: Object) -> Upstream | None:
        if socket := kubelet_socket_path(node):
            return Upstream(HOST, socket=socket)
        status = node.get("status") or {}
        addresses = {address["type"]: address["address"] for address in reversed(status.get("addresses") or ())}
        host = next((addresses[kind] for kind in self._config.address_types if addresses.get(kind)), "")
        port = ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port") or KUBELET_PORT
        return Upstream(f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}") if host else None

    @cached_property
    def tls(self) -> ssl.SSLContext:
        """The TLS context for kubelets. Raises ValueError or OSError for files that cannot be used."""
        config = self._config
        certificate = b"".join(read_file(file) for file in (config.certificate_file, config.key_file) if file)
        authority = b64encode(read_file(config.authority_file)).decode() if config.authority_file else ""
        return tls_context(authority, verifies=bool(authority), certificate=certificate or self._certificate())

    def open_session(self, kubelet: Upstream) -> aiohttp.ClientSession:
        """Opens an HTTP session for URLs that begin with `kubelet.url`. The caller must close it."""
        return open_session(kubelet, None if kubelet.socket else self.tls)

    async def open_log(self, kubelet: Upstream, url: str, pod: str) -> ProxiedBody:
        """Reads a log from the kubelet. Raises the kubelet's error, and InternalError if the kubelet cannot be reached."""
        import aiohttp
        from yarl import URL

        from apiserver.server.http.proxy.reverse_proxy import ProxiedBody

        session = self.open_session(kubelet)
        try:
            response = await session.get(URL(url, encoded=True), allow_redirects=False)
            if response.status == 200:
                return ProxiedBody(session, response, ends_if_broken=True)
            message = (await response.content.read(MAX_REJECTION_BYTES)).decode("utf-8", "replace")
            raise build_rejection(response.status, message, pod, "pods/log")
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            await session.close()
            raise internal_error(f'Get "{url}": {describe_http_error(error) or "dial unix: i/o timeout"}') from error
        except BaseException:
            await session.close()
            raise

    async def upgrade(self, kubelet: Upstream, target: str, headers: Iterable[tuple[str, str]]) -> Upgrade:
        """Sends an upgrade request to the kubelet. Raises ConnectionError, or ValueError for a non-HTTP response."""
        return await upgrade(kubelet, None if kubelet.socket else self.tls, "GET", target, headers)


def build_rejection(status: int, message: str, pod: str, kind: str) -> StatusError:
    """Builds the client's error from the kubelet's response. `kind` is "pods/SUBRESOURCE"."""
    message = message.strip()
    if status == 400:
        return bad_request(message)
    details = {"name": pod, "kind": kind}
    if status in (403, 404):
        return StatusError(status, "Forbidden" if status == 403 else "NotFound", message, details)
    causes = [{"reason": "UnexpectedServerResponse", "message": message}]
    return StatusError(500, "InternalError", message, {**details, "causes": causes})
