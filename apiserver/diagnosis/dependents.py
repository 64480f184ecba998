"""Explains why objects with dependencies are not ready: PVCs, CronJobs, Services, Ingresses, HPAs and PDBs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from apiserver.client import Object, find_condition, is_deleting, is_ready
from apiserver.diagnosis.known_objects import RESOURCES, WORKLOADS, KnownObjects, order_by_age
from apiserver.diagnosis.readiness import SCALED, describe_unready_state
from apiserver.diagnosis.verdicts import NO_CONSUMER, NOT_OBSERVED, Obstacle, Severity
from apiserver.objects.meta import LabelSelector, label_selector_of

Explain = Callable[[str, Object], Obstacle | None]
"""ReadinessExplainer.explain: given a kind and an object, returns the obstacle to its readiness."""
NO_BALANCER = "it has no load balancer"
NO_POD = "it selects no pod"
CREATORS = (*SCALED, "CronJob", "Job")


def _explain_node(_: KnownObjects, __: Explain, node: Object) -> Obstacle | None:
    state = describe_unready_state("Node", node)
    return Obstacle(state, (find_condition(node, "Ready") or {}).get("message", ""), node) if state else None


def _explain_pvc(known: KnownObjects, _: Explain, pvc: Object) -> Obstacle | None:
    """Explains an unbound PVC by its last Event. Without an Event, the PVC is only waiting for its first consumer."""
    state, explanation = describe_unready_state("PersistentVolumeClaim", pvc), known.last_event(pvc)
    if state == "Pending" and not explanation:
        volume = pvc["spec"].get("volumeName")
        if not volume:
            return Obstacle(NO_CONSUMER, "", pvc)
        explanation = f'it waits for persistentvolume "{volume}"'
    return Obstacle(state, explanation, pvc) if state else None


def _explain_unlisted(obj: Object, kind: str) -> Obstacle:
    """Returns the unknown verdict of an object whose readiness depends on a kind that could not be listed."""
    plural = RESOURCES[kind].rpartition("/")[2]
    return Obstacle("it was not examined", f"could not list {plural}", obj, Severity.UNKNOWN)


def _explain_cron_job(known: KnownObjects, explain: Explain, cron_job: Object) -> Obstacle | None:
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
            return cause._replace(state=f"job/{job['metadata']['name']}: {cause.state}")
    failure = known.warnings(cron_job).get("FailedCreate")
    if failure and not jobs and not (cron_job.get("status") or {}).get("lastScheduleTime"):
        return Obstacle("it cannot create Jobs", failure, cron_job, reason="FailedCreate")
    return None


def _explain_selector(known: KnownObjects, explain: Explain, obj: Object, selector: LabelSelector) -> Obstacle | None:
    """Explains why a selector matches no pod; None if it matches some, or if a workload may create one later."""
    namespace = obj["metadata"]["namespace"]
    if "Pod" not in known:
        return _explain_unlisted(obj, "Pod")
    if selector.is_everything or known.select_pods(namespace, selector):
        return None
    for kind in CREATORS:
        for workload in known.of_kind(kind):
            spec = workload["spec"]
            template = (spec["jobTemplate"]["spec"] if kind == "CronJob" else spec).get("template") or {}
            labels = (template.get("metadata") or {}).get("labels")
            if workload["metadata"]["namespace"] == namespace and selector.matches(labels):
                cause = explain(kind, workload)
                return None if cause is None or cause.is_progressing else cause
    return Obstacle(NO_POD, f"no pod has the labels {selector}", obj)


def _explain_service(known: KnownObjects, explain: Explain, service: Object) -> Obstacle | None:
    spec = service["spec"]
    if spec.get("selector") and spec.get("type") != "ExternalName":
        selector = label_selector_of({"matchLabels": spec["selector"]})
        pods = known.select_pods(service["metadata"]["namespace"], selector)
        if not pods:
            return _explain_selector(known, explain, service, selector)
        names = {port.get("name") for pod in pods for port in _container_ports(pod)}
        for port in spec.get("ports") or ():
            target = port.get("targetPort")
            if isinstance(target, str) and target not in names:
                return Obstacle(f"its port {port['port']} has no endpoints", f'no pod has a port "{target}"', service)
        if not any(map(is_ready, pods)) and (cause := explain("Pod", max(pods, key=order_by_age))):
            return cause._replace(state=f"0 of {len(pods)} pods are ready", pods=tuple(pods))
    if spec.get("type") == "LoadBalancer" and not (service["status"].get("loadBalancer") or {}).get("ingress"):
        return Obstacle(NO_BALANCER, known.last_event(service), service)
    return None


def _container_ports(pod: Object) -> Iterator[Object]:
    for container in (*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())):
        yield from container.get("ports") or ()


def _explain_ingress(known: KnownObjects, explain: Explain, ingress: Object) -> Obstacle | None:
    spec, namespace = ingress["spec"], ingress["metadata"]["namespace"]
    paths = [path for rule in spec.get("rules") or () for path in (rule.get("http") or {}).get("paths") or ()]
    for backend in (spec.get("defaultBackend") or {}, *(path["backend"] for path in paths)):
        backend_service = backend.get("service")
        if not backend_service:
            continue
        if "Service" not in known:
            return _explain_unlisted(ingress, "Service")
        name, port = backend_service["name"], backend_service.get("port") or {}
        service = known.find("Service", namespace, name)
        if service is None:
            return Obstacle("a backend is missing", f'service "{name}" not found', ingress)
        ports = [value for each in service["spec"].get("ports") or () for value in (each["port"], each.get("name"))]
        value = port.get("name") or port.get("number")
        if ports and value not in ports:
            return Obstacle("a backend is missing", f'service "{name}" has no port {value}', ingress)
        if cause := explain("Service", service):
            return cause._replace(state=f"service/{name}: {cause.state}")
    return None


def _explain_hpa(known: KnownObjects, explain: Explain, hpa: Object) -> Obstacle | None:
    target = hpa["spec"]["scaleTargetRef"]
    kind, name = target["kind"], target["name"]
    found = known.find(kind, hpa["metadata"]["namespace"], name)
    if found is None and kind in known:
        return Obstacle("its target is missing", f'{kind.lower()} "{name}" not found', hpa)
    if found is not None and kind in WORKLOADS and (cause := explain(kind, found)):
        return cause._replace(state=f"{kind.lower()}/{name}: {cause.state}")
    if not (hpa.get("status") or {}).get("conditions"):
        return Obstacle(NOT_OBSERVED, "", hpa)
    able, active = find_condition(hpa, "AbleToScale") or {}, find_condition(hpa, "ScalingActive") or {}
    for condition in (able, active if active.get("reason") == "FailedGetResourceMetric" else {}):
        if condition.get("status") == "False":
            return Obstacle("it cannot scale", condition.get("message", ""), hpa)
    return None


def _explain_pdb(known: KnownObjects, explain: Explain, pdb: Object) -> Obstacle | None:
    obstacle = _explain_selector(known, explain, pdb, label_selector_of(pdb["spec"].get("selector")))
    return obstacle if obstacle is not None and obstacle.source is pdb else None


EXPLAIN: Mapping[str, Callable[[KnownObjects, Explain, Object], Obstacle | None]] = {
    "Node": _explain_node,
    "PersistentVolumeClaim": _explain_pvc,
    "CronJob": _explain_cron_job,
    "Service": _explain_service,
    "Ingress": _explain_ingress,
    "HorizontalPodAutoscaler": _explain_hpa,
    "PodDisruptionBudget": _explain_pdb,
}
