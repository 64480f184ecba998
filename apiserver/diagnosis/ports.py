"""Warns about Services, probes and lifecycle hooks that use a port which no container declares.

A port name must be declared. A number need not be, because a process may listen on any port. It is only suspect if the
pod declares other ports, and does not mention it in a command, an argument or an environment variable.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Literal

from apiserver.client import is_ready
from apiserver.diagnosis.crashes import is_simulated
from apiserver.diagnosis.dangling import is_exempt
from apiserver.diagnosis.dependents import (
    explain_named_ports,
    list_container_ports,
    list_containers,
    select_templates,
    selector_of_service,
    template_of,
)
from apiserver.diagnosis.kinds import (
    POD,
    SERVICE,
    KubeObject,
    PodOrTemplate,
    is_kind,
)
from apiserver.diagnosis.known_objects import WORKLOADS, KnownObjects
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.diagnosis.verdicts import Obstacle, Severity, State, name_of
from apiserver.objects import api
from apiserver.objects.meta import find_field

NetworkAction = api.HTTPGetAction | api.TCPSocketAction | api.GRPCAction
ProbeField = Literal["startupProbe", "readinessProbe", "livenessProbe"]
HookField = Literal["postStart", "preStop"]

PROBES: tuple[ProbeField, ...] = ("startupProbe", "readinessProbe", "livenessProbe")
HOOKS: tuple[HookField, ...] = ("postStart", "preStop")
_READINESS_PROBES = ("startupProbe", "readinessProbe")


def check_target_ports(known: KnownObjects, kind: str, service: KubeObject) -> Iterator[Obstacle]:
    """Warns about a suspect numeric targetPort, and about a named one that no pod has.

    If the Service has pods, and none of its ports has an endpoint, that is a problem instead.
    """
    if not is_kind(service, kind, SERVICE) or (selector := selector_of_service(service)) is None:
        return
    spec, namespace = service["spec"], service["metadata"]["namespace"]
    pods = known.select_pods(namespace, selector)
    templates: Sequence[PodOrTemplate] = pods
    if not pods:
        templates = [template for _, _, template in select_templates(known, namespace, selector)]
    unserved = list(explain_named_ports(service, templates)) if templates else []
    if not pods or len(unserved) < len(spec.get("ports") or ()):
        yield from (obstacle._replace(severity=Severity.WARNING) for obstacle in unserved)
    workloads: list[tuple[str, PodOrTemplate]] = [
        (name_of(pod, "Pod"), pod) for pod in pods if not known.is_managed(pod)
    ]
    workloads += [
        (name_of(workload, workload_kind), template)
        for workload_kind, workload, template in select_templates(known, namespace, selector)
        if not known.is_managed(workload)
    ]
    for port in spec.get("ports") or ():
        target = port.get("targetPort")
        is_placeholder = spec.get("clusterIP") == "None" and target == port["port"]  # nothing forwards this port
        if not isinstance(target, int) or is_placeholder:
            continue
        if explanation := _explain_number(target, templates):
            state = f"its port {port['port']} may have the wrong targetPort"
            yield Obstacle(state, explanation, service, Severity.WARNING, "undeclared targetPort", pods=tuple(pods))
            continue
        # Unlike a name, a number makes every selected pod an endpoint, so a share of the connections is refused.
        others = [name for name, template in workloads if not _declares(template, target)]
        for name in others if len(others) < len(workloads) else ():
            state, explanation = (
                f"its port {port['port']} also leads to {name}",
                f"no container there declares port {target}",
            )
            yield Obstacle(state, explanation, service, Severity.WARNING, "mixed endpoints", state=State.PARTLY_SERVED)


def check_probe_ports(known: KnownObjects, kind: str, obj: KubeObject) -> Iterator[Obstacle]:
    """Warns about the port of a probe or lifecycle hook, in a pod or a pod template.

    A kubelet looks up a port name only in the probe's own container, and skips a probe whose port it cannot find. A
    startup or readiness probe then keeps the pod unready, which its status reports. A liveness probe has no effect.
    """
    if kind not in WORKLOADS or is_exempt(kind, obj):
        return
    template = obj if is_kind(obj, kind, POD) else template_of(kind, obj)
    for container, field, action in _list_network_actions(template):
        port, subject = action.get("port"), f'the {field} of container "{container["name"]}"'
        if isinstance(port, str):
            is_declared = any(declared.get("name") == port for declared in container.get("ports") or ())
            if not is_declared and not (field in _READINESS_PROBES and describe_unready_state(kind, obj)):
                explanation = f'the container has no port "{port}"'
                yield Obstacle(f"{subject} cannot run", explanation, obj, Severity.WARNING, f"unknown {field} port")
        elif port and not find_field(action, "host") and (explanation := _explain_number(port, [template])):
            family = [(kind, obj)] if kind == "Pod" else known.descendants(obj)
            pods = [member for member_kind, member in family if is_kind(member, member_kind, POD)]
            if field in HOOKS or not any(_passes_probes(known, pod) for pod in pods):
                state, reason = f"{subject} may have the wrong port", f"undeclared {field} port"
                yield Obstacle(state, explanation, obj, Severity.WARNING, reason, pods=tuple(pods))


def _list_network_actions(pod: PodOrTemplate) -> Iterator[tuple[api.Container, str, NetworkAction]]:
    """Yields (container, field, action) for each probe and lifecycle hook that connects to a port."""
    for container in list_containers(pod):
        for probe_field in PROBES:
            probe = container.get(probe_field) or {}
            actions: list[NetworkAction | None] = [probe.get("httpGet"), probe.get("tcpSocket"), probe.get("grpc")]
            yield from ((container, probe_field, action) for action in actions if action)
        for hook_field in HOOKS:
            hook = (container.get("lifecycle") or {}).get(hook_field) or {}
            actions = [hook.get("httpGet"), hook.get("tcpSocket")]
            yield from ((container, hook_field, action) for action in actions if action)


def _passes_probes(known: KnownObjects, pod: api.Pod) -> bool:
    """Whether a kubelet has shown that the probes of a pod work. A simulated node connects to no port."""
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    has_failed = known.warnings(pod).get("Unhealthy", "").startswith("Liveness")
    return is_ready(pod) and not has_failed and not any(map(is_simulated, containers))


def _explain_number(port: int, pods: Sequence[PodOrTemplate]) -> str:
    """Returns why a port number is suspect for these pods or pod templates; "" if it is not."""
    declared = sorted({container_port["containerPort"] for pod in pods for container_port in list_container_ports(pod)})
    if not declared or any(_declares(pod, port) for pod in pods):
        return ""
    return f"no container declares port {port}, only {', '.join(map(str, declared))}"


def _declares(pod: PodOrTemplate, port: int) -> bool:
    if any(container_port["containerPort"] == port for container_port in list_container_ports(pod)):
        return True
    return any(_mentions(container, port) for container in list_containers(pod))


def _mentions(container: api.Container, port: int) -> bool:
    """Whether a container may be configured to listen on a port, as with `--health-probe-bind-address=:8081`."""
    values = (variable.get("value") or "" for variable in container.get("env") or ())
    words = " ".join((*(container.get("command") or ()), *(container.get("args") or ()), *values))
    return re.search(rf"(?<![\w.]){port}(?![\w.])", words) is not None
