"""Checks whether an aggregated API server is available: it must respond to discovery of its group version.

Upstream: kube-aggregator/pkg/controllers/status/remote.
"""

from __future__ import annotations

import asyncio
from ssl import SSLContext
from typing import Any, NamedTuple

import orjson

from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from apiserver.server.aggregation.documents import read_resources
from apiserver.server.registry import Registry
from apiserver.server.upstreams import ServiceAddresses, Upstream, open_session
from kvcluster.support.http_errors import describe_http_error

TIMEOUT_S = 5.0
"""The timeout of upstream's availability controller. A slower server counts as unavailable."""
CHECK_HEADERS = {
    "X-Remote-User": "system:kube-aggregator",
    "X-Remote-Group": "system:masters",
    "Accept": "application/json",
}


class Availability(NamedTuple):
    """The result of a check: the Available condition, and the entries of the APIResourceList (None if invalid)."""

    is_available: bool
    reason: str
    message: str
    resources: list[Object] | None = None


async def check_availability(
    registry: Registry, addresses: ServiceAddresses, spec: Object, tls: SSLContext
) -> Availability:
    """Checks the server of the APIService with this spec."""
    namespace, name = spec["service"]["namespace"], spec["service"]["name"]
    port, subject = spec["service"].get("port", 443), f'service/{name} in "{namespace}"'
    if addresses.find_override(namespace, name) is None:
        service = await registry.find_cached("services", namespace, name)
        if service is None:
            return Availability(False, "ServiceNotFound", f"{subject} is not present")
        ports = {
            service_port["port"]: service_port.get("name", "") for service_port in service["spec"].get("ports") or ()
        }
        if port not in ports and service["spec"].get("type") != "ExternalName":
            return Availability(False, "ServicePortError", f"{subject} is not listening on port {port}")
    try:
        upstream = await addresses.resolve(namespace, name, port)
    except StatusError:
        message = f'endpointslices for {subject} have no addresses with port name "{ports[port]}"'
        return Availability(False, "MissingEndpoints", message)
    url = f"{upstream.url}/apis/{spec['group']}/{spec['version']}"
    try:
        resource_list = await read_json(upstream, f"/apis/{spec['group']}/{spec['version']}", tls)
    except ConnectionError as error:
        return Availability(False, "FailedDiscoveryCheck", f"failing or missing response from {url}: {error}")
    return Availability(True, "Passed", "all checks passed", read_resources(resource_list))


async def read_json(upstream: Upstream, path: str, tls: SSLContext) -> Any:
    """Sends a GET as an administrator. Returns the decoded body, or None if it is not JSON.

    Raises ConnectionError with Go's error message.
    """
    import aiohttp  # noqa: PLC0415 - aiohttp is slow to load

    url = f"{upstream.url}{path}"
    try:
        async with (
            asyncio.timeout(TIMEOUT_S),
            open_session(upstream, tls) as session,
            session.get(url, headers=CHECK_HEADERS, allow_redirects=False) as response,
        ):
            if not 200 <= response.status < 300:
                raise ConnectionError(f"bad status from {url}: {response.status}")
            return orjson.loads(await response.read())
    except orjson.JSONDecodeError:
        return None
    except TimeoutError as error:
        message = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        raise ConnectionError(f'Get "{url}": {message}') from error
    except aiohttp.ClientError as error:
        raise ConnectionError(f'Get "{url}": {describe_http_error(error)}') from error
