"""`kube.can_connect`: reads the objects that a test names, and asks diagnosis/connections.py about them."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address

from apiserver.client import Client
from apiserver.diagnosis.connections import ConnectionVerdict, End, load_topology
from apiserver.objects.semantics.network_policies import MAX_PORT, PROTOCOLS
from apiserver.objects.semantics.routing import DNS_KEY, DNS_SERVICE
from apiserver.testing.commands.objects import ObjectCommands


async def can_connect(
    objects: ObjectCommands,
    reader: Client,
    source: tuple[str, str],
    destination: tuple[str, str],
    port: int,
    protocol: str,
) -> ConnectionVerdict:
    """Each end is a reference or an address, and a namespace. See `LocalCluster.can_connect`.

    `reader` lists the objects of the whole cluster. It shares them with the server, so that no call decodes all pods.
    """
    if protocol not in PROTOCOLS:
        raise ValueError(f"protocol is {protocol!r}; it must be one of: {', '.join(PROTOCOLS)}")
    if not 1 <= port <= MAX_PORT:
        raise ValueError(f"port is {port}; it must be between 1 and {MAX_PORT}")
    ends = await _read_end(objects, *source), await _read_end(objects, *destination)
    return (await load_topology(reader)).judge(*ends, port, protocol)


async def _read_end(objects: ObjectCommands, text: str, namespace: str) -> End:
    with suppress(ValueError):
        return ip_address(text)
    reference = text if "/" in text else f"pod/{text}"
    obj = await objects.get(reference, namespace=namespace)
    if obj is not None:
        return obj
    target = await objects.reference(reference, namespace)
    if target.resource.kind == "Service" and f"{target.namespace}/{target.name}" == DNS_KEY:
        return dict(DNS_SERVICE)
    raise LookupError(f"{reference} does not exist in the namespace {namespace or 'default'}")
