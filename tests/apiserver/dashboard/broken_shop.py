"""A shop with ten problems, for the dashboard's browser tests and for `make pictures`."""

from __future__ import annotations

from apiserver import LocalCluster
from tests.helpers.builders import Object, container, deployment, pod_spec, pvc, requesting, service, workload

HEALTHY = ("web", "api", "catalog", "auth")


def create_broken_shop(kube: LocalCluster, pods: int) -> None:
    """Creates 3 pods, or 10 and more, with ten problems. The cluster needs a virtual clock."""
    crashing = max(1, pods // 25)
    objects = _build_common_problems(crashing)
    if pods == 3:
        objects += _build_problems_without_pods()
    else:
        kube.pods("app=cart").out_of_memory()
        objects += _build_problems_with_pods()
        healthy = pods - crashing - 5
        for number, name in enumerate(HEALTHY):
            replicas = len(range(number, healthy, len(HEALTHY)))
            spec = {"containers": requesting(cpu="100m", memory="512Mi")}
            objects += [deployment(name, replicas=replicas, template_spec=spec), service(name, selector={"app": name})]
    kube.apply(objects)
    kube.advance(seconds=100)


def _build_common_problems(crashing: int) -> list[Object]:
    crash = {"containers": [container(command=["sh", "-c", "exit 7"])]}
    backend = {"service": {"name": "frontend", "port": {"number": 80}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "wokrer"}
    return [
        deployment("checkout", replicas=crashing, template_spec=crash),
        service("checkout", selector={"app": "checkout"}),
        deployment("search", image="search:404"),
        workload("StatefulSet", "db", volumeClaimTemplates=[pvc("data", storageClassName="fsat")]),
        deployment("billing", template_spec={"serviceAccountName": "billing"}),
        service("shop", selector={"app": "shopp"}),
        _build("networking.k8s.io/v1", "Ingress", "shop", defaultBackend=backend),
        _build("autoscaling/v2", "HorizontalPodAutoscaler", "worker", scaleTargetRef=target, maxReplicas=3),
    ]


def _build_problems_with_pods() -> list[Object]:
    return [
        deployment("mailer", template_spec={"containers": [container(envFrom=[{"secretRef": {"name": "smtp"}}])]}),
        deployment("reports", template_spec={"containers": requesting(memory="900Gi")}),
        deployment("cart"),
    ]


def _build_problems_without_pods() -> list[Object]:
    spec = pod_spec(restartPolicy="Never", volumes=[{"name": "script", "configMap": {"name": "backup"}}])
    return [
        deployment("reports", template_spec={"priorityClassName": "urgent"}),
        pvc("uploads", storageClassName="nfs"),
        _build(
            "batch/v1", "CronJob", "backup", schedule="0 0 29 2 *", jobTemplate={"spec": {"template": {"spec": spec}}}
        ),
    ]


def _build(api_version: str, kind: str, name: str, **spec: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}
