"""Warns about Services, NetworkPolicies, PDBs and workloads that count as ready, but are unlikely to work."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from apiserver.client import find_condition, is_deleting
from apiserver.client.conditions import explain_staleness
from apiserver.diagnosis.dependents import NO_POD, select_templates, template_of
from apiserver.diagnosis.kinds import (
    CREATORS,
    DAEMON_SET,
    ENDPOINT_SLICE,
    ENDPOINTS,
    NETWORK_POLICY,
    NODE,
    PDB,
    POD,
    SERVICE,
    STATEFUL_SET,
    KubeObject,
    PodOrTemplate,
    is_kind,
)
from apiserver.diagnosis.known_objects import KnownObjects, is_custom
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.diagnosis.verdicts import Obstacle, Severity, State
from apiserver.objects import api
from apiserver.objects.meta import label_selector_of
from apiserver.objects.semantics.claim_templates import find_missing_volumes
from apiserver.objects.semantics.mirroring import find_exemption, find_repeated_port_name, join_subsets
from apiserver.objects.semantics.ordinals import is_in_range, ordinal_of
from apiserver.objects.semantics.services import SERVICE_NAME

ENDPOINT_KINDS = ("Endpoints", "EndpointSlice")
APP_LABELS = ("app", "app.kubernetes.io/name", "k8s-app")
"""The usual labels for the name of an application, which are easily confused."""


def needs_manual_endpoints(kind: str, obj: KubeObject) -> bool:
    """Whether the object is a Service that forwards ports, but has neither a selector nor an owner."""
    if not is_kind(obj, kind, SERVICE) or is_custom(obj) or obj["metadata"].get("ownerReferences"):
        return False
    spec, metadata = obj["spec"], obj["metadata"]
    is_api_server = (metadata["namespace"], metadata["name"]) == ("default", "kubernetes")
    return bool(spec.get("ports")) and not (spec.get("selector") or spec.get("type") == "ExternalName" or is_api_server)


def check_endpoints(known: KnownObjects, kind: str, service: KubeObject) -> Iterator[Obstacle]:
    """Warns about a Service without a selector that has no EndpointSlice, and no Endpoints that can be mirrored to one."""
    if not needs_manual_endpoints(kind, service) or not all(endpoint_kind in known for endpoint_kind in ENDPOINT_KINDS):
        return
    namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
    slices = (endpoint_slice["metadata"] for endpoint_slice in known.of_kind(ENDPOINT_SLICE))
    has_slice = any(
        metadata["namespace"] == namespace and (metadata.get("labels") or {}).get(SERVICE_NAME) == name
        for metadata in slices
    )
    endpoints = known.find(ENDPOINTS, namespace, name)
    if endpoints is None:
        if not has_slice:
            explanation = "it has neither a selector nor an EndpointSlice"
            yield Obstacle("it has no endpoints", explanation, service, Severity.WARNING, state=State.NO_ENDPOINTS)
    elif exemption := find_exemption(endpoints):
        if not has_slice and endpoints.get("subsets"):
            explanation = f"endpoints/{name} has {exemption}, so it is not mirrored to an EndpointSlice"
            yield Obstacle("it has no endpoints", explanation, service, Severity.WARNING, state=State.NO_ENDPOINTS)
    elif explanation := _explain_repeated_port(endpoints):
        summary = "its EndpointSlices are incomplete or outdated" if has_slice else "it has no endpoints"
        yield Obstacle(summary, explanation, service, Severity.WARNING)


def _explain_repeated_port(endpoints: api.Endpoints) -> str:
    """Explains why the server rejects a slice that is mirrored from the Endpoints; "" if no port name is repeated."""
    for subset in join_subsets(endpoints.get("subsets") or ()):
        port_name = find_repeated_port_name(subset)
        if port_name is not None:
            ports = f'two ports named "{port_name}"' if port_name else "two unnamed ports"
            return (
                f"endpoints/{endpoints['metadata']['name']} has {ports} for the same addresses, so it cannot be mirrored to "
                "an EndpointSlice; give each port its own address, or create one EndpointSlice for each port"
            )
    return ""


def explain_missing_volumes(known: KnownObjects, kind: str, stateful_set: KubeObject) -> str:
    """Explains that pods without the volume of a claim template block a StatefulSet; "" if they do not."""
    if not is_kind(stateful_set, kind, STATEFUL_SET) or is_deleting(stateful_set):
        return ""
    missing_by_pod: dict[str, list[str]] = {}
    for child_kind, pod in known.children(stateful_set):
        if (
            is_kind(pod, child_kind, POD)
            and not is_deleting(pod)
            and is_in_range(stateful_set, ordinal_of(pod))  # the controller deletes the others without an update
            and (missing := find_missing_volumes(stateful_set, pod))
        ):
            missing_by_pod[pod["metadata"]["name"]] = missing
    if not missing_by_pod:
        return ""
    first = min(missing_by_pod, key=lambda name: (len(name), name))  # the lowest ordinal
    advice = "that pod" if len(missing_by_pod) == 1 else f"the {len(missing_by_pod)} old pods, starting with that pod"
    return (
        f'pod/{first} lacks the volume of the claim template "{missing_by_pod[first][0]}", and no volume can be added to a '
        f"pod (FailedUpdate); to let the StatefulSet roll out and scale, delete {advice}"
    )


def check_claim_volumes(known: KnownObjects, kind: str, stateful_set: KubeObject) -> Iterator[Obstacle]:
    """Warns about a blocked StatefulSet that counts as ready, as one with the strategy OnDelete does."""
    explanation = explain_missing_volumes(known, kind, stateful_set)
    if explanation and not describe_unready_state(kind, stateful_set):
        yield Obstacle("it is blocked", explanation, stateful_set, Severity.WARNING, "FailedUpdate")


def check_policy_selector(known: KnownObjects, kind: str, policy: KubeObject) -> Iterator[Obstacle]:
    """Warns about a NetworkPolicy that selects no pod, but would if one label were corrected.

    Selecting no pod is not a mistake in itself: a policy may be meant for pods that are created on demand.
    """
    if not is_kind(policy, kind, NETWORK_POLICY) or "Pod" not in known:
        return
    namespace, pod_selector = policy["metadata"]["namespace"], (policy.get("spec") or {}).get("podSelector") or {}
    selector = label_selector_of(pod_selector)
    if known.select_pods(namespace, selector):
        return
    label_sets = _list_pod_labels(known, namespace)
    if any(map(selector.matches, label_sets)):
        return
    if label := suggest_label(pod_selector, label_sets):
        explanation = f"no pod has the labels {selector}; did you mean {label}?"
        yield Obstacle(NO_POD, explanation, policy, Severity.WARNING, state=State.NO_POD)


def suggest_label(pod_selector: api.LabelSelector, label_sets: Sequence[dict[str, str]]) -> str:
    """Returns a label such as "app=web" if a selector misses a pod only because it misspells that label; or ""."""
    selector = label_selector_of(pod_selector)
    for wanted in (pod_selector.get("matchLabels") or {}).items():
        for labels in label_sets:
            similar = next((label for label in labels.items() if _is_likely_typo(wanted, label)), None)
            if similar and similar != wanted and selector.matches(labels | dict([wanted])):
                return "=".join(similar)
    return ""


def _list_pod_labels(known: KnownObjects, namespace: str) -> list[dict[str, str]]:
    """Returns the labels of each pod and pod template in a namespace."""
    pods: list[PodOrTemplate] = [
        obj if is_kind(obj, kind, POD) else template_of(kind, obj)
        for kind, obj in known.in_namespace(namespace)
        if kind in (*CREATORS, "Pod") and not is_custom(obj)
    ]
    return [(pod.get("metadata") or {}).get("labels") or {} for pod in pods]


def _is_likely_typo(wanted: tuple[str, str], actual: tuple[str, str]) -> bool:
    """Whether two labels differ only in the usual key for a name, in the order of letters, or in one extra letter."""
    if wanted[0] != actual[0]:
        return wanted[1] == actual[1] and wanted[0] in APP_LABELS and actual[0] in APP_LABELS
    first, second = Counter(wanted[1]), Counter(actual[1])
    has_same_digits = [*filter(str.isdigit, wanted[1])] == [*filter(str.isdigit, actual[1])]
    return has_same_digits and ((first - second) + (second - first)).total() <= 1


def check_evictions(_: KnownObjects, kind: str, pdb: KubeObject) -> Iterator[Obstacle]:
    """Warns about a PDB that allows no eviction even if all its pods are healthy."""
    if not is_kind(pdb, kind, PDB) or explain_staleness(pdb):
        return
    status = pdb.get("status") or {}
    expected, desired = status.get("expectedPods", 0), status.get("desiredHealthy", 0)
    allowed = find_condition(pdb, "DisruptionAllowed") or {}
    if allowed.get("reason") == "SyncFailed":
        yield Obstacle("it allows no eviction", allowed.get("message", ""), pdb, Severity.WARNING)
    elif 0 < expected <= desired:
        explanation = f"{desired} of {expected} pods must stay available, which blocks node drains"
        yield Obstacle("it allows no eviction", explanation, pdb, Severity.WARNING)


def check_pdb_selector(known: KnownObjects, kind: str, pdb: KubeObject) -> Iterator[Obstacle]:
    """Warns about a PDB that selects no pod. It does no harm, and charts have them for components that are switched off."""
    if not is_kind(pdb, kind, PDB) or "Pod" not in known:
        return
    namespace, selector = pdb["metadata"]["namespace"], label_selector_of(pdb["spec"].get("selector"))
    if (
        selector.is_everything
        or known.select_pods(namespace, selector)
        or any(select_templates(known, namespace, selector))
    ):
        return
    yield Obstacle(NO_POD, f"no pod has the labels {selector}", pdb, Severity.WARNING, state=State.NO_POD)


def check_pdb_overlap(known: KnownObjects, kind: str, pdb: KubeObject) -> Iterator[Obstacle]:
    """Warns about a PDB that shares a pod with another. The API server rejects every eviction of such a pod."""
    if not is_kind(pdb, kind, PDB):
        return
    name = pdb["metadata"]["name"]
    pods = known.select_pods(pdb["metadata"]["namespace"], label_selector_of(pdb["spec"].get("selector")))
    shared = [pod for pod in pods if known.pdb_names(pod) - {name}]
    if shared:
        other = min(pdb_name for pod in shared for pdb_name in known.pdb_names(pod) - {name})
        explanation = f"poddisruptionbudget/{other} also selects them, which blocks node drains"
        state = "its pods cannot be evicted" if len(shared) == len(pods) else "some of its pods cannot be evicted"
        yield Obstacle(state, explanation, pdb, Severity.WARNING, "overlapping PDBs", pods=tuple(shared))


def check_daemon_nodes(known: KnownObjects, kind: str, daemon_set: KubeObject) -> Iterator[Obstacle]:
    """Warns about a DaemonSet that fits none of the cluster's nodes."""
    if not is_kind(daemon_set, kind, DAEMON_SET) or not known.of_kind(NODE) or explain_staleness(daemon_set):
        return
    status = daemon_set.get("status") or {}
    if status.get("observedGeneration") and not status.get("desiredNumberScheduled"):
        explanation = _explain_no_node(known, daemon_set["spec"]["template"]["spec"])
        yield Obstacle("it fits no node", explanation, daemon_set, Severity.WARNING)


def _explain_no_node(known: KnownObjects, pod_spec: api.PodSpec) -> str:
    selector = label_selector_of({"matchLabels": pod_spec.get("nodeSelector") or {}})
    if not any(selector.matches(node["metadata"].get("labels")) for node in known.of_kind(NODE)):
        return f"no node has the labels {selector}"
    return "its nodeName, its node affinity or a taint that it does not tolerate excludes each node"
