"""Warns about Services, PDBs and DaemonSets that are valid and count as ready, but are unlikely to work as intended."""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.client import Object
from apiserver.diagnosis.conditions import explain_staleness, status_of
from apiserver.diagnosis.dependents import list_container_ports, select_templates
from apiserver.diagnosis.known_objects import KnownObjects
from apiserver.diagnosis.verdicts import Obstacle, Severity
from apiserver.objects.meta import label_selector_of


def check_target_ports(known: KnownObjects, kind: str, service: Object) -> Iterator[Obstacle]:
    """Warns about a numeric targetPort that no selected container declares, if they declare any port."""
    if kind != "Service" or not service["spec"].get("selector") or service["spec"].get("type") == "ExternalName":
        return
    spec, namespace = service["spec"], service["metadata"]["namespace"]
    selector = label_selector_of({"matchLabels": spec["selector"]})
    pods = known.select_pods(namespace, selector)
    templates = pods or [template for _, _, template in select_templates(known, namespace, selector)]
    declared = sorted({port["containerPort"] for each in templates for port in list_container_ports(each)})
    for port in spec.get("ports") or ():
        target = port.get("targetPort")
        is_placeholder = spec.get("clusterIP") == "None" and target == port["port"]  # nothing forwards this port
        if declared and isinstance(target, int) and target not in declared and not is_placeholder:
            explanation = f"no container declares port {target}, only {', '.join(map(str, declared))}"
            state = f"its port {port['port']} may have the wrong targetPort"
            yield Obstacle(state, explanation, service, Severity.WARNING, "undeclared targetPort", pods=tuple(pods))


def check_evictions(_: KnownObjects, kind: str, pdb: Object) -> Iterator[Obstacle]:
    """Warns about a PDB that allows no eviction even if all its pods are healthy."""
    if kind != "PodDisruptionBudget" or explain_staleness(pdb):
        return
    expected, desired = status_of(pdb).get("expectedPods", 0), status_of(pdb).get("desiredHealthy", 0)
    if 0 < expected <= desired:
        explanation = f"{desired} of {expected} pods must stay available, which blocks node drains"
        yield Obstacle("it allows no eviction", explanation, pdb, Severity.WARNING)


def check_daemon_nodes(known: KnownObjects, kind: str, daemon_set: Object) -> Iterator[Obstacle]:
    """Warns about a DaemonSet that fits none of the cluster's nodes."""
    if kind != "DaemonSet" or not known.of_kind("Node") or explain_staleness(daemon_set):
        return
    status = status_of(daemon_set)
    if status.get("observedGeneration") and not status.get("desiredNumberScheduled"):
        explanation = _explain_no_node(known, daemon_set["spec"]["template"]["spec"])
        yield Obstacle("it fits no node", explanation, daemon_set, Severity.WARNING)


def _explain_no_node(known: KnownObjects, pod_spec: Object) -> str:
    selector = label_selector_of({"matchLabels": pod_spec.get("nodeSelector") or {}})
    if not any(selector.matches(node["metadata"].get("labels")) for node in known.of_kind("Node")):
        return f"no node has the labels {selector}"
    return "its nodeName, its node affinity or a taint that it does not tolerate excludes each node"
