"""The exec, attach and portforward subresources: connect the client to the kubelet of the pod's node.

    authorize "create" (403) ─► container (400) ─► node (400) ─► kubelet: 101, or its rejection ─► bytes in both directions

The API server only relays bytes: client and kubelet negotiate a protocol through headers (apiserver/nodes/streaming).

Upstream: pkg/registry/core/pod/rest/subresources.go. The messages follow StreamLocation in
pkg/registry/core/pod/strategy.go.
"""

from __future__ import annotations

import asyncio
import re
from functools import partial
from urllib.parse import quote, urlencode

from apiserver.errors import bad_request, internal_error
from apiserver.features import is_enabled
from apiserver.objects.meta import Object
from apiserver.server.auth import is_superuser
from apiserver.server.http import Handlers, Request, RequestTarget, Response, find_denial, parse_bool
from apiserver.server.registry import Registry
from apiserver.server.subresources.kubelets import CONNECT_S, Kubelets, build_rejection, choose_container
from apiserver.server.subresources.shared import admit_connection

_FLAGS = {"stdin": "input", "stdout": "output", "stderr": "error", "tty": "tty"}
"""The kubelet's name for each query parameter of the API server."""
_KUBECTL_PROTOCOLS = re.compile(r"v5\.channel\.k8s\.io|SPDY/3\.1\+")
"""The WebSocket protocols of kubectl, which shows nothing of a rejection in plain text if that contains a colon."""
_FORWARDED_HEADERS = (
    "connection",
    "upgrade",
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "x-stream-protocol-version",
)


async def open_stream(kubelets: Kubelets, registry: Registry, request: Request, target: RequestTarget) -> Response:
    if not is_superuser(request.user) and is_enabled("AuthorizePodWebsocketUpgradeCreatePermission"):
        # a GET is authorized as "get", but read-only users must not exec
        denial = await find_denial(request, "create")
        if denial is not None:
            raise denial
    options = await admit_connection(registry, request, target, _parse_options(request, target))
    pod = (await registry.get(target.resource, target.namespace, target.name)).obj
    path = f"{quote(target.namespace)}/{quote(target.name)}"
    query: list[tuple[str, str]]
    if target.subresource == "portforward":
        path = f"/portForward/{path}"
        query = [("port", str(port)) for port in options.get("ports") or ()]
    else:
        path = f"/{target.subresource}/{path}/{quote(choose_container(pod, options.get('container') or ''))}"
        query = [(kubelet_name, "1") for api_name, kubelet_name in _FLAGS.items() if options.get(api_name)]
        query += [("command", argument) for argument in options.get("command") or ()]
    node = pod["spec"].get("nodeName")
    if not node:
        raise bad_request(f"pod {target.name} does not have a host assigned")
    kubelet = await kubelets.find(node)
    try:
        async with asyncio.timeout(CONNECT_S):
            sent = [
                ("host", "kubelet"),
                *((name, request.headers[name]) for name in _FORWARDED_HEADERS if name in request.headers),
            ]
            response = await kubelets.upgrade(kubelet, f"{path}?{urlencode(query)}", sent)
    except (OSError, TimeoutError, ValueError) as error:
        raise internal_error(f"error dialing backend: {str(error) or 'dial unix: i/o timeout'}") from error
    if response.streams is None:
        is_websocket = request.headers.get("upgrade", "").lower() == "websocket"
        if is_websocket and not _KUBECTL_PROTOCOLS.search(request.headers.get("sec-websocket-protocol", "")):
            # kube-apiserver relays the kubelet's text.
            return Response(response.status, {"Content-Type": "text/plain; charset=utf-8"}, response.body)
        message = response.body.decode("utf-8", "replace")
        raise build_rejection(response.status, message, target.name, f"pods/{target.subresource}")
    from apiserver.server.http.proxy.tunnels import upgraded_response  # noqa: PLC0415 - aiohttp is slow to load

    return upgraded_response(dict(response.headers.items()), *response.streams, is_kubelet=True)


def _parse_options(request: Request, target: RequestTarget) -> Object:
    """Returns the fields of a PodExecOptions, PodAttachOptions or PodPortForwardOptions."""
    query = request.query
    if target.subresource == "portforward":
        ports = [int(port) for port in re.findall(r"\b[0-9]{1,5}\b", query.get("ports", ""))]
        return {"ports": ports} if ports else {}
    options: Object = {name: True for name in _FLAGS if parse_bool(query, name)}
    if query.get("container"):
        options["container"] = query["container"]
    if target.subresource == "exec":
        options["command"] = query["command"].split("\0") if "command" in query else None
    return options


def build_handlers(kubelets: Kubelets) -> Handlers:
    verbs = dict.fromkeys(("get", "create"), partial(open_stream, kubelets))
    return dict.fromkeys(("exec", "attach", "portforward"), verbs)
