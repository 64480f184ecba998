"""Explains why objects with dependencies are not ready: PVCs, CronJobs, Services, Ingresses and HPAs."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from apiserver.client import AnyObject, Object, find_condition, is_deleting, is_ready
from apiserver.diagnosis.dangling import check_references, find_target
from apiserver.diagnosis.kinds import (
    CREATORS,
    SERVICE,
    Kind,
    KubeObject,
    PodOrTemplate,
    is_kind,
)
from apiserver.diagnosis.known_objects import RESOURCES, WORKLOADS, KnownObjects, order_by_age
from apiserver.diagnosis.readiness import NOT_OBSERVED, describe_unready_state
from apiserver.diagnosis.verdicts import Obstacle, Severity, State
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of
from apiserver.objects.semantics.references import Need, find_references
from apiserver.objects.semantics.volumes import IS_PROVISIONED_LOCALLY, storage_class_of

Explain = Callable[[str, KubeObject], Obstacle | None]
"""ReadinessExplainer.explain: given a kind and an object, returns the obstacle to its readiness."""
NO_ADDRESS = "it has no address"
NO_POD = "it selects no pod"
ADAPTER_FAILURES = ("FailedGetExternalMetric", "FailedGetObjectMetric", "FailedGetPodsMetric")
"""The reasons of an HPA whose metrics need an adapter. They do not show whether the HPA itself is correct."""
_POD_NAME, _POD_INDEX = "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"
_AWAITS_PROVISIONER = re.compile(r"by the external provisioner '(?!nodes\.kvcluster/)")
"""Finds the Event of a PVC that waits for another provisioner than ours."""


def _explain_node(_: KnownObjects, __: Explain, node: api.Node) -> Obstacle | None:
    state = describe_unready_state("Node", node)
    return Obstacle(state, (find_condition(node, "Ready") or {}).get("message", ""), node) if state else None


def _explain_pvc(known: KnownObjects, _: Explain, pvc: api.PersistentVolumeClaim) -> Obstacle | None:
    """Explains an unbound PVC by its last Event. Without an Event, the PVC is only waiting for its first consumer."""
    state, explanation = describe_unready_state("PersistentVolumeClaim", pvc), known.last_event(pvc)
    if (pvc.get("status") or {}).get("phase", "Pending") == "Pending" and not explanation:
        volume = pvc["spec"].get("volumeName")
        if not volume:
            return Obstacle("it waits for its first consumer", "", pvc, state=State.NO_CONSUMER)
        explanation = f'it waits for persistentvolume "{volume}"'
    if _AWAITS_PROVISIONER.search(explanation):
        explanation += (
            f" A fake cluster takes the provisioner's place if storageclass/{storage_class_of(pvc)} has the annotation"
            f' {IS_PROVISIONED_LOCALLY}: "true".'
        )
    return Obstacle(state, explanation, pvc) if state else None


def _explain_unlisted(obj: KubeObject, kind: str) -> Obstacle:
    """Returns the unknown verdict of an object whose readiness depends on a kind that could not be listed."""
    plural = RESOURCES[kind].rpartition("/")[2]
    return Obstacle("it was not examined", f"could not list {plural}", obj, Severity.UNKNOWN)


def _explain_cron_job(known: KnownObjects, explain: Explain, cron_job: api.CronJob) -> Obstacle | None:
    """A CronJob is as ready as its last Job. A Job that is running normally does not count yet."""
    if cron_job["spec"].get("suspend"):
        return None
    if "Job" not in known:
        return _explain_unlisted(cron_job, "Job")
    jobs = known.children(cron_job)
    for kind, job in reversed(jobs):
        cause = None if is_deleting(job) else explain(kind, job)
        if cause is None:
            return None
        if not cause.is_progressing:
            return cause.inherited(f"job/{job['metadata']['name']}: {cause.summary}")
    failure = known.warnings(cron_job).get("FailedCreate")
    if failure and not jobs and not (cron_job.get("status") or {}).get("lastScheduleTime"):
        return Obstacle("it cannot create Jobs", failure, cron_job, reason="FailedCreate")
    return None


def _explain_selector(
    known: KnownObjects, explain: Explain, obj: KubeObject, selector: LabelSelector
) -> Obstacle | None:
    """Explains why a selector matches no pod; None if it matches some, or if a workload may create one later."""
    namespace = obj["metadata"]["namespace"]
    if "Pod" not in known:
        return _explain_unlisted(obj, "Pod")
    if selector.is_everything or known.select_pods(namespace, selector):
        return None
    for kind, workload, _ in select_templates(known, namespace, selector):
        cause = explain(kind, workload)
        return None if cause is None or cause.is_progressing else cause
    return Obstacle(NO_POD, f"no pod has the labels {selector}", obj, state=State.NO_POD)


def select_templates(
    known: KnownObjects, namespace: str, selector: LabelSelector
) -> Iterator[tuple[str, KubeObject, api.PodTemplateSpec]]:
    """Yields (kind, workload, pod template) for the workloads in a namespace whose pods would match a selector."""
    for kind in CREATORS:
        for workload in known.of_kind(Kind(kind)):
            template = template_of(kind, workload)
            labels = (template.get("metadata") or {}).get("labels") or {}
            if kind == "StatefulSet":
                labels = labels | _label_selected_replica(workload, selector)
            if workload["metadata"]["namespace"] == namespace and selector.matches(labels):
                yield kind, workload, template


def _label_selected_replica(stateful_set: AnyObject, selector: LabelSelector) -> dict[str, str]:
    """Returns the labels that a StatefulSet adds to the one pod that a selector asks for; {} if it has no such pod."""
    spec, prefix = stateful_set["spec"], f"{stateful_set['metadata']['name']}-"
    first = (spec.get("ordinals") or {}).get("start", 0)
    for key, _, values in selector.requirements:
        for value in values if key in (_POD_NAME, _POD_INDEX) else ():
            ordinal = value.removeprefix(prefix)
            if ordinal.isdecimal() and first <= int(ordinal) < first + spec.get("replicas", 1):
                return {_POD_NAME: prefix + ordinal, _POD_INDEX: ordinal}
    return {}


def template_of(kind: str, workload: AnyObject) -> api.PodTemplateSpec:
    """Returns the pod template of a workload; {} if it has none."""
    spec = workload["spec"]
    if kind == "CronJob":
        spec = spec["jobTemplate"]["spec"]
    template: api.PodTemplateSpec | None = spec.get("template")
    return template or {}


def _explain_service(known: KnownObjects, explain: Explain, service: api.Service) -> Obstacle | None:
    spec = service["spec"]
    if (selector := selector_of_service(service)) is not None:
        pods = known.select_pods(service["metadata"]["namespace"], selector)
        if not pods:
            return _explain_selector(known, explain, service, selector)
        unserved = list(explain_named_ports(service, pods))
        if unserved and len(unserved) == len(spec["ports"]):  # If another port works, these only get a warning.
            return unserved[0]
        if not any(map(is_ready, pods)) and (cause := explain("Pod", max(pods, key=order_by_age))):
            return cause.inherited(f"0 of {len(pods)} pods are ready")._replace(pods=tuple(pods))
    if spec.get("type") == "LoadBalancer" and not has_address(service):
        return Obstacle("it has no load balancer", known.last_event(service), service, state=State.NO_BALANCER)
    return None


def selector_of_service(service: api.Service) -> LabelSelector | None:
    """Returns the selector of a Service; None if Kubernetes does not manage its endpoints."""
    spec = service["spec"]
    is_managed = spec.get("selector") and spec.get("type") != "ExternalName"
    return label_selector_of({"matchLabels": spec["selector"]}) if is_managed else None


def explain_named_ports(
    service: api.Service, pods: Sequence[PodOrTemplate], only: str | int = ""
) -> Iterator[Obstacle]:
    """Explains each named targetPort that none of the pods or pod templates has with the same protocol.

    `only` is the name or the number of the one port of the Service that is of interest.
    """
    for port in service["spec"].get("ports") or ():
        if only and only not in (port["port"], port.get("name")):
            continue
        target, protocol = port.get("targetPort"), port.get("protocol", "TCP")
        if not isinstance(target, str):
            continue
        named = [
            container_port
            for pod in pods
            for container_port in list_container_ports(pod)
            if container_port.get("name") == target
        ]
        if not any(container_port.get("protocol", "TCP") == protocol for container_port in named):
            explanation = f'no pod has a {f"{protocol} " if named else ""}port "{target}"'
            yield Obstacle(f"its port {port['port']} has no endpoints", explanation, service)


def list_containers(pod: PodOrTemplate) -> list[api.Container]:
    """Returns the containers and init containers of a pod or a pod template."""
    spec = pod.get("spec") or {}
    return [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]


def list_container_ports(pod: PodOrTemplate) -> Iterator[api.ContainerPort]:
    """Yields the ports that the containers of a pod or a pod template declare."""
    for container in list_containers(pod):
        yield from container.get("ports") or ()


def _explain_targets(known: KnownObjects, explain: Explain, kind: str, obj: KubeObject) -> Obstacle | None:
    """Explains which required target of `obj` is missing or, if all exist, not ready."""
    for obstacle in check_references(known, kind, obj):
        if obstacle.severity is Severity.PROBLEM:
            return obstacle
    for reference in find_references(kind, obj):
        if reference.need is not Need.OBJECT or reference.kind not in (*WORKLOADS, "Service"):
            continue
        if reference.kind not in known:
            return _explain_unlisted(obj, reference.kind)
        target = find_target(known, reference)
        if target is None:
            continue
        cause = explain(reference.kind, target)
        if cause is None and reference.port and is_kind(target, reference.kind, SERVICE):
            cause = _explain_used_port(known, target, reference.port)
        if cause is not None:
            return cause.inherited(f"{reference.kind.lower()}/{reference.name}: {cause.summary}")
    return None


def _explain_used_port(known: KnownObjects, service: api.Service, port: str | int) -> Obstacle | None:
    """A port without endpoints is only a warning for its Service, but an Ingress that uses it cannot work."""
    selector = selector_of_service(service)
    pods = known.select_pods(service["metadata"]["namespace"], selector) if selector is not None else []
    return next(explain_named_ports(service, pods, port), None) if pods else None


def _explain_ingress(known: KnownObjects, explain: Explain, ingress: api.Ingress) -> Obstacle | None:
    """Without an address or a warning Event, an Ingress is unknown: some ingress controllers publish no address."""
    if cause := _explain_targets(known, explain, "Ingress", ingress):
        return cause
    if has_address(ingress):
        return None
    if failure := known.last_event(ingress):
        return Obstacle(NO_ADDRESS, failure, ingress)
    explanation = "no ingress controller has reported on it" + ("" if has_class(ingress) else ", and it has no class")
    return Obstacle(NO_ADDRESS, explanation, ingress, Severity.UNKNOWN)


def has_address(obj: api.Service | api.Ingress | Object) -> bool:
    """Whether the load balancer of a Service or an Ingress has an address."""
    status = obj.get("status")
    load_balancer = status.get("loadBalancer") if status else None
    return bool(load_balancer and load_balancer.get("ingress"))


def has_class(ingress: api.Ingress | Object) -> bool:
    """Whether an Ingress selects an ingress controller. Admission has already filled in the default class."""
    annotations = ingress["metadata"].get("annotations") or {}
    return bool(ingress["spec"].get("ingressClassName") or annotations.get("kubernetes.io/ingress.class"))


def _explain_hpa(known: KnownObjects, explain: Explain, hpa: api.HorizontalPodAutoscaler) -> Obstacle | None:
    if cause := _explain_targets(known, explain, "HorizontalPodAutoscaler", hpa):
        return cause
    if not (hpa.get("status") or {}).get("conditions"):
        return Obstacle(NOT_OBSERVED, "", hpa, state=State.NOT_OBSERVED)
    able, active = find_condition(hpa, "AbleToScale") or {}, find_condition(hpa, "ScalingActive") or {}
    for condition in (able, active):
        if condition.get("status") == "False" and condition.get("reason") != "ScalingDisabled":
            severity = Severity.UNKNOWN if condition.get("reason") in ADAPTER_FAILURES else Severity.PROBLEM
            return Obstacle("it cannot scale", condition.get("message", ""), hpa, severity)
    return None


def _explain_pdb(known: KnownObjects, _: Explain, pdb: api.PodDisruptionBudget) -> Obstacle | None:
    """A PDB needs nothing to be ready. Only its warnings depend on its pods."""
    return None if "Pod" in known else _explain_unlisted(pdb, "Pod")


EXPLAIN: Mapping[str, Callable[[KnownObjects, Explain, Any], Obstacle | None]] = {
    "Node": _explain_node,
    "PersistentVolumeClaim": _explain_pvc,
    "CronJob": _explain_cron_job,
    "Service": _explain_service,
    "Ingress": _explain_ingress,
    "HorizontalPodAutoscaler": _explain_hpa,
    "PodDisruptionBudget": _explain_pdb,
}
"""The function for each kind. Its last argument is an object of that kind."""
