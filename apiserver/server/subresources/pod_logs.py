"""The log subresource (GET pods/NAME/log): validates the request, and streams the log from the pod's kubelet.

    options (422) ─► container: the only one, or the one named (400) ─► node: none yet = status 204 ─► its kubelet ─► text/plain

The message of a kubelet's error is passed on, as kube-apiserver does. Each log uses its own connection.

Upstream: pkg/registry/core/pod/rest/log.go. The messages follow pkg/apis/core/validation.
"""

from __future__ import annotations

from functools import partial
from urllib.parse import quote, urlencode

from apiserver.errors import Cause, bad_request, invalid
from apiserver.objects.meta import forbidden, parse_time
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.http import Handlers, Request, RequestTarget, Response, parse_bool, parse_number
from apiserver.server.registry import Registry
from apiserver.server.subresources.kubelets import Kubelets, choose_container

_FLAGS = ("follow", "previous", "timestamps")
_FORWARDED_PARAMETERS = (
    "follow",
    "previous",
    "timestamps",
    "sinceSeconds",
    "sinceTime",
    "tailLines",
    "limitBytes",
)
_PLAIN_TEXT_HEADERS = {"Content-Type": "text/plain", "X-Content-Type-Options": "nosniff"}


async def get_log(kubelets: Kubelets, registry: Registry, request: Request, target: RequestTarget) -> Response:
    query = dict(request.query)
    _check_options(query, target.name)
    stored = await registry.get(target.resource, target.namespace, target.name)
    container = choose_container(stored.obj, query.get("container", ""))
    node = stored.obj["spec"].get("nodeName")
    if not node:
        return Response(204, {})
    path = f"/containerLogs/{quote(target.namespace)}/{quote(target.name)}/{quote(container)}"
    for name in _FLAGS:
        query[name] = "true" if parse_bool(query, name) else ""
    parameters = urlencode([(name, query[name]) for name in _FORWARDED_PARAMETERS if query.get(name)])
    kubelet = await kubelets.find(node)
    url = f"{kubelet.url}{path}?{parameters}" if parameters else f"{kubelet.url}{path}"
    stream = await kubelets.open_log(kubelet, url, target.name)
    if query["follow"]:
        return Response(200, dict(_PLAIN_TEXT_HEADERS), stream=stream, is_upgradable=True, log_source=stream)
    try:
        return Response(
            200, dict(_PLAIN_TEXT_HEADERS), b"".join([chunk async for chunk in stream.read_all()]), is_upgradable=True
        )
    finally:
        stream.close()


# Options --------------------------------------------------------------------------------------------------------------


def _check_options(query: dict[str, str], pod: str) -> None:
    """Raises BadRequest for a value that is not a number, Invalid for numbers that are out of range."""
    numbers = {
        field: parse_number(query, field) for field in ("sinceSeconds", "tailLines", "limitBytes") if field in query
    }
    causes: list[Cause] = []
    if numbers.get("tailLines", 0) < 0:
        causes.append(invalid_value("tailLines", numbers["tailLines"], "must be greater than or equal to 0"))
    if numbers.get("limitBytes", 1) < 1:
        causes.append(invalid_value("limitBytes", numbers["limitBytes"], "must be greater than 0"))
    if query.get("sinceSeconds") and query.get("sinceTime"):
        causes.append(forbidden("[]", "at most one of `sinceTime` or `sinceSeconds` may be specified"))
    elif numbers.get("sinceSeconds", 1) < 1:
        causes.append(invalid_value("sinceSeconds", numbers["sinceSeconds"], "must be greater than 0"))
    if query.get("sinceTime"):
        try:
            parse_time(query["sinceTime"])
        except ValueError as error:
            raise bad_request(str(error)) from None
    if "stream" in query:  # It needs the alpha gate PodLogsQuerySplitStreams, which is not supported.
        causes.append(forbidden("stream", "may not be specified"))
    if causes:
        raise invalid("", "PodLogOptions", pod, causes)


def build_handlers(kubelets: Kubelets) -> Handlers:
    return {"log": {"get": partial(get_log, kubelets)}}
