"""The proxy subresource: forwards HTTP requests to pods, Services and the kubelets of nodes.

    /api/v1/namespaces/NS/pods/[https:]NAME[:PORT]/proxy/PATH
    /api/v1/namespaces/NS/services/[https:]NAME[:PORT]/proxy/PATH      PORT: a port number or name of the Service
    /api/v1/nodes/NAME/proxy/PATH                                      the kubelet's own API

In HTML responses, links that begin with "/" are rewritten to go through the proxy.

Upstream: pkg/registry/core (pod, service, node) and apimachinery/pkg/util/proxy.
"""

from __future__ import annotations

import ipaddress
import re
from urllib.parse import unquote, urlsplit

from apiserver.errors import bad_request, method_not_allowed
from apiserver.objects.meta import Object
from apiserver.server.auth import is_superuser
from apiserver.server.http import (
    OTHER_VERB,
    Handlers,
    Request,
    RequestTarget,
    Response,
    backend_key,
    cors_headers,
    find_denial,
    is_navigation,
    without_origin,
)
from apiserver.server.registry import Registry, check_key
from apiserver.server.subresources.kubelets import Kubelets, kubelet_socket_path
from apiserver.server.subresources.shared import admit_connection
from apiserver.server.upstreams import ServiceAddresses, Upstream, tls_context

METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
_REST = re.compile(r"/api/v1/(?:namespaces/[^/]*/)?[^/]+/[^/]+/proxy(?P<rest>[^?]*)(?P<query>\?.*)?$")
_LINK = re.compile(
    rb"""(\s(?:action|background|cite|data|formaction|href|poster|src)\s*=\s*["']?)(/(?!/)[^"'\s>]*)""", re.I
)


def build_handlers(kubelets: Kubelets, addresses: ServiceAddresses) -> Handlers:
    """Builds the proxy handlers. `addresses` resolves Services."""

    async def proxy(registry: Registry, request: Request, target: RequestTarget) -> Response:
        if request.method not in METHODS:
            raise method_not_allowed()
        match = _REST.search(request.url)
        if match is None:
            raise bad_request("the path must not be encoded up to the subresource")
        rest, query = match["rest"], match["query"] or ""
        prefix = request.url[match.start() : match.start("rest")]
        key = f"/{backend_key(request.info)}"
        # The query and the key are left out, because they may be credentials.
        purpose = f"{request.method} {prefix}{rest.removeprefix(key)}"
        is_from_page = rest.startswith(key)
        if is_from_page:
            prefix, rest = prefix + key, rest.removeprefix(key)
        await admit_connection(registry, request, target, {"path": unquote(rest)} if rest else {})
        if not rest and request.method in ("GET", "HEAD"):
            return Response(301, {"Location": f"{prefix}/{query}"})
        if is_navigation(request.headers) and not is_from_page and target.resource.plural != "nodes":
            # Redirect to a URL with a sandbox key (http/filters/sandbox.py). Nodes get no key, because a page that a kubelet
            # serves must not gain access to the whole kubelet API.
            return Response(302, {"Location": f"{prefix}{key}{rest}{query}"})
        allowed = cors_headers(request.headers) if is_from_page else {}
        if is_from_page:
            if "access-control-request-method" in request.headers:
                return Response(204, allowed)
            request.headers = without_origin(request.headers)
        upstream = await _find_upstream(kubelets, registry, request, target, addresses)
        if upstream.pod:
            upstream = upstream.needed_for(purpose)
        tls = kubelets.tls if target.resource.plural == "nodes" and not upstream.socket else tls_context(verifies=False)
        from apiserver.server.http.proxy.reverse_proxy import forward  # noqa: PLC0415 - aiohttp is slow to load

        added = [("x-forwarded-uri", prefix + rest), ("x-forwarded-proto", "http"), ("accept-encoding", "identity")]
        if "host" in request.headers:
            added.append(("x-forwarded-host", request.headers["host"]))
        response = await forward(request, upstream, (rest or "/") + query, added, tls)
        response.headers.update(allowed)
        return _rewrite_links(response, prefix, upstream)

    return {"proxy": dict.fromkeys(("get", "create", "update", "patch", "delete", OTHER_VERB), proxy)}


async def _find_upstream(
    kubelets: Kubelets, registry: Registry, request: Request, target: RequestTarget, addresses: ServiceAddresses
) -> Upstream:
    scheme, name, port = _split_scheme_name_port(target)
    check_key(target.resource, target.namespace, name)
    if target.resource.plural == "services":
        number = int(port) if re.fullmatch("[0-9]{1,5}", port) else port
        return await addresses.resolve(target.namespace, name, number, scheme or "http", only_in_cluster=True)
    if target.resource.plural == "nodes":
        if "upgrade" in request.headers and not is_superuser(request.user):
            # the kubelet may run a command, see pod_streams.py
            denial = await find_denial(request, "create")
            if denial is not None:
                raise denial
        return await kubelets.find(name)
    pod = (await registry.get(target.resource, target.namespace, name)).obj
    return await _find_pod(registry, pod, scheme or "http", port)


def _split_scheme_name_port(target: RequestTarget) -> tuple[str, str, str]:
    """Splits "name", "name:port" or "scheme:name:port" into (scheme, name, port). Missing components are ""."""
    components = target.name.split(":")
    if len(components) == 3 and components[0] in ("", "http", "https") and components[1]:
        return components[0], components[1], components[2]
    if len(components) > 2 or not components[0]:
        raise bad_request(f'invalid {target.resource.singular} request "{target.name}"')
    return "", components[0], components[1] if len(components) == 2 else ""


async def _find_pod(registry: Registry, pod: Object, scheme: str, port: str) -> Upstream:
    """Returns the address of a pod's port. An empty `port` means the first one that a container declares."""
    named = [
        container_port["containerPort"]
        for container in pod["spec"]["containers"]
        for container_port in container.get("ports") or ()
    ]
    number = port or (str(named[0]) if named else "443" if scheme == "https" else "80")
    address = (pod.get("status") or {}).get("podIP", "")
    node = await registry.find_cached("nodes", "", pod["spec"].get("nodeName", ""))
    socket = "" if node is None else kubelet_socket_path(node)
    if not number.isdecimal() or not address or (not socket and not _is_proxyable(address)):
        raise bad_request("address not allowed")
    host = f"[{address}]" if ":" in address else address
    metadata = pod["metadata"]
    return Upstream(f"{scheme}://{host}:{number}", "", socket, f"{metadata['namespace']}/{metadata['name']}")


def _is_proxyable(address: str) -> bool:
    """Returns whether a pod IP may be proxied to. To prevent SSRF, it must not point to the API server's host."""
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return False
    parsed = getattr(parsed, "ipv4_mapped", None) or parsed  # ::ffff:127.0.0.1 is 127.0.0.1
    return not (parsed.is_loopback or parsed.is_link_local or parsed.is_multicast or parsed.is_unspecified)


def _rewrite_links(response: Response, prefix: str, upstream: Upstream) -> Response:
    """Rewrites redirects and links in a response so that they go through the proxy."""
    headers = response.headers
    if "Location" in headers:
        try:
            components = urlsplit(headers["Location"])
        except ValueError:  # an invalid URL is passed on to the client
            return response
        if f"{components.scheme}://{components.netloc}" in (upstream.url, "://") and components.path.startswith("/"):
            query = f"?{components.query}" if components.query else ""
            headers["Location"] = f"{prefix}{components.path}{query}"
    if not headers.get("Content-Type", "").startswith("text/html") or not response.body:
        return response
    encoded_prefix = prefix.encode()

    def rewrite(link: re.Match[bytes]) -> bytes:
        return link[0] if link[2].startswith(encoded_prefix) else link[1] + encoded_prefix + link[2]

    return response._replace(body=_LINK.sub(rewrite, response.body))
