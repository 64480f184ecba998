"""Adds the NetworkPolicies that keep an unready pod from a Service that it names to the pod's problem.

No status and no Event shows a dropped packet, in Kubernetes as here. So the denial is derived from the objects. A cluster
without policies costs one list, and only if a pod has started and is not ready.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from apiserver.client import Client, is_deleting
from apiserver.diagnosis.connections import Topology, load_topology
from apiserver.diagnosis.named_services import NamedService, find_named_services, list_texts
from apiserver.diagnosis.verdicts import Problem, Severity, name_of
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import Verdict, list_addresses
from apiserver.objects.semantics.references import find_references
from apiserver.objects.semantics.routing import Source, find_service, list_routes


async def add_denials(client: Client, problems: Sequence[Problem]) -> Sequence[Problem]:
    """Returns the problems with the denials. If the objects cannot be read, it returns them unchanged."""
    pods = [_find_started_pod(problem) for problem in problems]
    if not any(pods):
        return problems
    try:
        if not (await client.list_all(api.NETWORK_POLICIES, metadata_only=True))[0]:
            return problems
        topology = await load_topology(client)
        denials = ["" if pod is None else explain_denial(topology, pod, await _read_texts(client, pod)) for pod in pods]
    except StatusError, ServerUnreachableError:
        return problems
    return [_append(problem, denial) for problem, denial in zip(problems, denials, strict=True)]


def explain_denial(topology: Topology, pod: api.Pod, texts: Sequence[str]) -> str:
    """Explains why the pod cannot reach the first of the Services that `texts` name; "" if it reaches all."""
    source = topology.policies.describe_pod(pod)
    lookup = topology.policies.decide_dns(source)
    for named in dict.fromkeys(find_named_services(pod["metadata"]["namespace"], texts)):
        if (service := find_service(topology.view, named.key)) is None:
            continue
        if lookup.is_denied:
            return f"it cannot look up {name_of(service, 'Service')}: {lookup}"
        verdicts = list(_decide(topology, pod, service, named))
        if verdicts and all(verdict.is_denied for verdict in verdicts):
            return f"it cannot reach {name_of(service, 'Service')}: {verdicts[0]}"
    return ""


def _decide(topology: Topology, pod: api.Pod, service: api.Service, named: NamedService) -> Iterator[Verdict]:
    """Yields the verdicts for the port that the pod names, or for all TCP ports of the Service."""
    source = topology.policies.describe_pod(pod)
    declared = [entry["port"] for entry in service["spec"].get("ports") or () if entry["protocol"] == "TCP"]
    for port in [named.port] if named.port else declared:
        with suppress(LookupError):  # the connection fails for another reason
            routing = topology.route_by_name(Source(source.address, source.node), service, port, "TCP")
            for route in list_routes(topology.view, topology.policies, routing):
                yield topology.policies.decide(source, route)


def _find_started_pod(problem: Problem) -> api.Pod | None:
    """Returns the pod that causes a problem, if one of its containers has run and so may have tried to connect."""
    obstacle = problem.obstacle
    pod = next((pod for pod in obstacle.pods if pod is obstacle.source), None)
    if pod is None or obstacle.severity is not Severity.PROBLEM or is_deleting(pod) or not list_addresses(pod):
        return None
    status = pod["status"]
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        state = container.get("state") or {}
        is_unready = not container.get("ready")
        if is_unready and ("running" in state or "terminated" in state or container.get("lastState")):
            return pod
    return None


async def _read_texts(client: Client, pod: api.Pod) -> list[str]:
    """Returns the texts of a pod's spec, and the values of its ConfigMaps, which may hold a script or a URL."""
    texts = list_texts(pod)
    names = {reference.name for reference in find_references("Pod", pod) if reference.kind == "ConfigMap"}
    for name in sorted(names - {"kube-root-ca.crt"}):
        with suppress(StatusError):
            config_map = await client.get(api.CONFIG_MAPS, name, pod["metadata"]["namespace"])
            texts += (config_map.get("data") or {}).values()
    return texts


def _append(problem: Problem, denial: str) -> Problem:
    if not denial:
        return problem
    explanation = "; ".join(filter(None, (problem.obstacle.explanation, denial)))
    return problem._replace(obstacle=problem.obstacle._replace(explanation=explanation))
