"""Each controller treats an object with an awkward but valid name like any other.

A case is a generator that creates objects, checks them, and yields the seconds that are to pass. It runs for all names at
once in one cluster, so that names can also be confused with each other. Within a case, objects of all kinds have the same name.
tests/decisions/questions/names.txt has the names that Kubernetes derives from long ones, and the names for which it fails.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from apiserver import LocalCluster
from apiserver.client import Object, Objects, find_condition
from apiserver.controllers.catalog import CONTROLLERS, DISABLED_BY_DEFAULT, EXTERNAL_NODE_CONTROLLERS
from tests.helpers import builders
from tests.helpers.repetitions import integration_if

LABELS = ("web", "web-0", "orphan", "default", "0")
"""A plain name, a name that looks derived from it, a former marker of a queue, the name of the namespace, and a number."""
SUBDOMAINS = (*LABELS, "web.0")
WITH_COLONS = (*SUBDOMAINS, "orphan:web", "system:web:0")
RBAC_NAMES = (*WITH_COLONS, "*")
OTHER_NAMESPACE = "orphan"
GATED = {"schedulingGates": [{"name": "example.com/wait"}]}
DISK = {"driver": "disk.example"}

Steps = Iterator[float]


class Subject(NamedTuple):
    """One run of a case. `number` is unique among the runs."""

    kube: LocalCluster
    name: str
    namespace: str
    number: int

    @property
    def labels(self) -> dict[str, str]:
        return {"run": str(self.number)}

    def create(self, api_version: str, kind: str, metadata: Object | None = None, **fields: Any) -> Object:
        metadata = {"name": self.name, "labels": self.labels, **(metadata or {})}
        obj = {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
        return self.kube.create(obj, namespace=self.namespace)[0]

    def create_pod(self, **spec: Any) -> Object:
        return self.create("v1", "Pod", spec=builders.pod_spec(**spec))

    def create_claim(self, **spec: Any) -> Object:
        return self.create("v1", "PersistentVolumeClaim", spec=builders.pvc("", **spec)["spec"])

    def template(self, **spec: Any) -> Object:
        return {"metadata": {"labels": self.labels}, "spec": builders.pod_spec(**spec)}

    def get(self, kind: str) -> Object:
        return self.kube.get(f"{kind}/{self.name}", namespace=self.namespace)

    def patch(self, kind: str, patch: Object) -> None:
        self.kube.patch(f"{kind}/{self.name}", patch, namespace=self.namespace)

    def delete(self, kind: str) -> None:
        self.kube.delete(f"{kind}/{self.name}", namespace=self.namespace, wait=False)

    def list(self, resource: str) -> Objects:
        """Lists the objects that have the labels of this run."""
        return self.kube.list(resource, label_selector=f"run={self.number}")


class Case(NamedTuple):
    steps: Callable[[Subject], Steps]
    controllers: tuple[str, ...]
    names: tuple[str, ...]
    is_namespaced: bool
    options: dict[str, Any]


CASES: dict[str, Case] = {}


def case(
    *covered: str, names: tuple[str, ...] = SUBDOMAINS, longest: int = 253, is_namespaced: bool = True, **options: Any
) -> Callable[[Callable[[Subject], Steps]], None]:
    """Registers a case for these controllers, named without "-controller". `options` are those of the cluster.

    To `names`, it adds two of the length `longest`, which differ only in their last character.
    """

    def register(steps: Callable[[Subject], Steps]) -> None:
        long_names = ("a" * longest, "a" * (longest - 1) + "b")
        full_names = tuple(f"{name}-controller" for name in covered)
        CASES[steps.__name__] = Case(steps, full_names, (*names, *long_names), is_namespaced, options)

    return register


# ------------------------------------------------------------------------------------------------ workloads


def run_and_delete(subject: Subject, api_version: str, kind: str, **spec: Any) -> Steps:
    """A workload gets a running pod, which is collected when the workload is deleted."""
    selector = subject.labels if api_version == "v1" else {"matchLabels": subject.labels}
    subject.create(api_version, kind, spec={"selector": selector, "template": subject.template(), **spec})
    yield 5
    assert [pod["status"]["phase"] for pod in subject.list("pods")] == ["Running"]
    status = subject.get(kind)["status"]
    assert status["numberReady" if kind == "DaemonSet" else "readyReplicas"] == 1
    subject.delete(kind)
    yield 40
    assert not subject.list("pods")


@case("deployment", "replicaset", "garbage-collector")
def deployment(subject: Subject) -> Steps:
    yield from run_and_delete(subject, "apps/v1", "Deployment")


@case("replicationcontroller")
def replication_controller(subject: Subject) -> Steps:
    yield from run_and_delete(subject, "v1", "ReplicationController")


@case("daemonset", longest=242)  # "-" and a hash must fit into the name of a revision
def daemon_set(subject: Subject) -> Steps:
    yield from run_and_delete(subject, "apps/v1", "DaemonSet")


@case("statefulset", names=LABELS, longest=52)  # the name of a revision must fit into a label
def stateful_set(subject: Subject) -> Steps:
    claim = {"metadata": {"name": "data"}, "spec": builders.pvc("")["spec"]}
    yield from run_and_delete(subject, "apps/v1", "StatefulSet", volumeClaimTemplates=[claim])
    assert [each["metadata"]["name"] for each in subject.list("pvc")] == [f"data-{subject.name}-0"]


@case("job", "ttl-after-finished", longest=63)
def job(subject: Subject) -> Steps:
    template = subject.template(restartPolicy="Never", containers=[builders.container(command=["true"])])
    subject.create("batch/v1", "Job", spec={"template": template, "ttlSecondsAfterFinished": 30})
    yield 20
    assert subject.get("job")["status"].get("succeeded") == 1
    yield 30
    assert not subject.get("job") and not subject.list("pods")


@case("job", names=LABELS, longest=61)  # "-1" must fit into a hostname
def deleted_indexed_job(subject: Subject) -> Steps:
    spec = {"completionMode": "Indexed", "completions": 2, "parallelism": 2}
    subject.create("batch/v1", "Job", spec={**spec, "template": subject.template(restartPolicy="Never", **GATED)})
    yield 5
    assert sorted(pod["metadata"]["name"].split("-")[-2] for pod in subject.list("pods")) == ["0", "1"]
    subject.delete("job")
    yield 30
    assert not subject.list("pods"), "their finalizers are removed"


@case("cronjob", longest=52)
def cron_job(subject: Subject) -> Steps:
    job_spec = {"template": subject.template(restartPolicy="Never", **GATED)}
    spec = {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job_spec}}
    subject.create("batch/v1", "CronJob", spec=spec)
    yield 65
    assert len(subject.get("cronjob")["status"]["active"]) == len(subject.list("pods")) == 1


@case("horizontal-pod-autoscaler", "disruption")
def autoscaler_and_budget(subject: Subject) -> Steps:
    selector = {"matchLabels": subject.labels}
    subject.create("apps/v1", "ReplicaSet", spec={"selector": selector, "template": subject.template(**GATED)})
    target = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": subject.name}
    limits = {"minReplicas": 2, "maxReplicas": 2}
    subject.create("autoscaling/v2", "HorizontalPodAutoscaler", spec={"scaleTargetRef": target, **limits})
    subject.create("policy/v1", "PodDisruptionBudget", spec={"selector": selector, "maxUnavailable": 1})
    yield 20
    assert subject.get("pdb")["status"]["expectedPods"] == 2


# ------------------------------------------------------------------------------------------------ Services


def addresses_in_slices(subject: Subject) -> list[str]:
    slices = subject.list("endpointslices")
    return [endpoint["addresses"][0] for each in slices for endpoint in each["endpoints"] or ()]


@case("endpointslice", "endpoints", names=LABELS, longest=63)
def service(subject: Subject) -> Steps:
    subject.create_pod()
    subject.create("v1", "Service", spec={"type": "LoadBalancer", "selector": subject.labels, "ports": [{"port": 80}]})
    yield 10
    address = subject.get("pod")["status"]["podIP"]
    assert addresses_in_slices(subject) == [address]
    assert [each["ip"] for each in subject.get("endpoints")["subsets"][0]["addresses"]] == [address]
    assert subject.get("service")["status"]["loadBalancer"]["ingress"]
    subject.delete("service")
    yield 5
    assert not subject.list("endpointslices") and not subject.get("endpoints")


@case("endpointslice-mirroring", names=LABELS, longest=63)
def mirrored_endpoints(subject: Subject) -> Steps:
    address = f"10.1.1.{subject.number}"
    subject.create("v1", "Service", spec={"ports": [{"port": 80}]})
    subject.create("v1", "Endpoints", subsets=[{"addresses": [{"ip": address}], "ports": [{"port": 80}]}])
    yield 5
    assert addresses_in_slices(subject) == [address]


@case("service-cidr", is_namespaced=False)
def service_cidr(subject: Subject) -> Steps:
    subject.create("networking.k8s.io/v1", "ServiceCIDR", spec={"cidrs": [f"172.20.{subject.number}.0/24"]})
    yield 1
    assert find_condition(subject.get("servicecidr"), "Ready")["status"] == "True"
    subject.delete("servicecidr")
    yield 15
    assert not subject.get("servicecidr")


# ------------------------------------------------------------------------------------------------ volumes and devices


@case(
    "persistentvolume-binder", "persistentvolume-expander", "persistentvolume-protection",
    "persistentvolumeclaim-protection", "volumeattributesclass-protection", is_namespaced=False,
)  # fmt: skip
def static_volume(subject: Subject) -> Steps:
    subject.create("storage.k8s.io/v1", "StorageClass", provisioner=DISK["driver"], allowVolumeExpansion=True)
    subject.create("storage.k8s.io/v1", "VolumeAttributesClass", driverName=DISK["driver"], parameters={"a": "b"})
    classes = {"storageClassName": subject.name, "volumeAttributesClassName": subject.name}
    source = {**DISK, "volumeHandle": subject.name}
    subject.create("v1", "PersistentVolume", spec=builders.pv("", csi=source, **classes)["spec"])
    subject.create_claim(**classes)
    yield 20
    assert subject.get("pvc")["spec"]["volumeName"] == subject.name
    subject.patch("pvc", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    subject.delete("volumeattributesclass")
    subject.delete("pv")
    yield 1
    assert "ExternalExpanding" in [event["reason"] for event in subject.kube.events(f"pvc/{subject.name}")]
    assert subject.get("pv") and subject.get("volumeattributesclass"), "they are in use"
    subject.delete("pvc")
    yield 20
    assert not subject.get("pvc") and not subject.get("pv") and not subject.get("volumeattributesclass")


@case("ephemeral-volume", "simulated-volume", longest=248)  # "-data" must fit into the name of the PVC
def ephemeral_volume(subject: Subject) -> Steps:
    template = {"metadata": {"labels": subject.labels}, "spec": builders.pvc("")["spec"]}
    subject.create_pod(volumes=[{"name": "data", "ephemeral": {"volumeClaimTemplate": template}}])
    yield 20
    assert subject.get("pod")["status"]["phase"] == "Running"
    (claim,) = subject.list("pvc")
    subject.delete("pod")
    yield 40
    assert not subject.kube.get(f"pv/{claim['spec']['volumeName']}")


@case("resourceclaim", "device-taint-eviction", is_namespaced=False)
def device(subject: Subject) -> Steps:
    group, driver = "resource.k8s.io/v1", f"gpu-{subject.number}.example"
    pool = {"name": subject.name, "generation": 1, "resourceSliceCount": 1}
    published = {"driver": driver, "pool": pool, "nodeName": "node-0", "devices": [{"name": "gpu"}]}
    subject.create(group, "ResourceSlice", spec=published)
    subject.create(group, "DeviceClass", spec={"selectors": [{"cel": {"expression": f'device.driver == "{driver}"'}}]})
    devices = {"requests": [{"name": "gpu", "exactly": {"deviceClassName": subject.name}}]}
    template = {"metadata": {"labels": subject.labels}, "spec": {"devices": devices}}
    subject.create(group, "ResourceClaimTemplate", spec=template)
    subject.create_pod(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": subject.name}])
    yield 10
    assert subject.get("pod")["spec"].get("nodeName") and len(subject.list("resourceclaims")) == 1
    taint = {"key": "example.com/broken", "effect": "NoExecute"}
    subject.create(group, "DeviceTaintRule", spec={"deviceSelector": {"driver": driver}, "taint": taint})
    yield 50
    assert not subject.get("pod") and not subject.list("resourceclaims")
    assert find_condition(subject.get("devicetaintrule"), "EvictionInProgress")["reason"] == "Completed"


# ------------------------------------------------------------------------------------------------ nodes


@case(
    "node-ipam", "node-lifecycle", "taint-eviction", "pod-garbage-collector", "persistentvolume-attach-detach",
    is_namespaced=False, controllers=["*", *EXTERNAL_NODE_CONTROLLERS],
)  # fmt: skip
def node_without_a_kubelet(subject: Subject) -> Steps:
    subject.create("v1", "Node", {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}})
    subject.create("v1", "PersistentVolume", spec=builders.pv("", csi={**DISK, "volumeHandle": subject.name})["spec"])
    subject.create_claim(volumeName=subject.name, storageClassName="")
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": subject.name}}
    subject.create_pod(nodeName=subject.name, volumes=[volume])
    yield 70
    node = subject.get("node")
    assert node["spec"]["podCIDR"] and find_condition(node, "Ready")["status"] == "Unknown"
    attachments = [each["spec"] for each in subject.kube.list("volumeattachments")]
    attached = [each["source"]["persistentVolumeName"] for each in attachments if each["nodeName"] == subject.name]
    assert attached == [subject.name]
    subject.patch("node", {"spec": {"taints": [{"key": "example.com/broken", "effect": "NoExecute"}]}})
    yield 1
    assert "deletionTimestamp" in subject.get("pod")["metadata"]
    subject.delete("node")
    yield 65
    assert not subject.get("pod")


# ------------------------------------------------------------------------------------------------ namespaces and access


@case(
    "namespace", "serviceaccount", "root-ca-certificate-publisher",
    names=("web", "web-0", "orphan", "0"), longest=63, is_namespaced=False,
)  # fmt: skip
def namespace(subject: Subject) -> Steps:
    subject.create("v1", "Namespace")
    yield 1
    assert subject.kube.get("serviceaccount/default", namespace=subject.name)
    assert subject.kube.get("configmap/kube-root-ca.crt", namespace=subject.name)
    subject.delete("namespace")
    yield 10
    assert not subject.get("namespace")


@case("resourcequota")
def quota(subject: Subject) -> Steps:
    subject.create("v1", "Secret")
    yield 1
    subject.create("v1", "ResourceQuota", spec={"hard": {"secrets": "100"}})
    yield 5
    count = len(subject.kube.list("secrets", namespace=subject.namespace))
    assert subject.get("resourcequota")["status"]["used"] == {"secrets": str(count)}


@case("serviceaccount-token", names=("web", "web-0", "web.0", "orphan", "0"), tls=True)
def token_secret(subject: Subject) -> Steps:
    subject.create("v1", "ServiceAccount")
    annotations = {"kubernetes.io/service-account.name": subject.name}
    subject.create("v1", "Secret", {"annotations": annotations}, type="kubernetes.io/service-account-token")
    yield 1
    assert subject.get("secret")["data"]["token"]
    subject.delete("serviceaccount")
    yield 1
    assert not subject.get("secret")


@case("bootstrap-signer", "token-cleaner", is_namespaced=False, controllers=list(EXTERNAL_NODE_CONTROLLERS))
def bootstrap_token(subject: Subject) -> Steps:
    """Kubernetes' cleaner deletes an expired token of any name. A token must be named after its ID to sign."""
    kube, token_id = subject.kube, f"{subject.number:06d}"
    kube.apply(builders.config_map("cluster-info", namespace="kube-public", kubeconfig="{}"))
    subject = subject._replace(namespace="kube-system")
    secret_type = "bootstrap.kubernetes.io/token"
    subject.create("v1", "Secret", type=secret_type, stringData={"expiration": "2000-01-01T00:00:00Z"})
    token = {"token-id": token_id, "token-secret": "a" * 16, "usage-bootstrap-signing": "true"}
    subject.create("v1", "Secret", {"name": f"bootstrap-token-{token_id}"}, type=secret_type, stringData=token)
    yield 1
    assert not subject.get("secret")
    assert f"jws-kubeconfig-{token_id}" in kube.get("configmap/cluster-info", namespace="kube-public")["data"]


@case("clusterrole-aggregation", names=RBAC_NAMES, is_namespaced=False)
def aggregated_role(subject: Subject) -> Steps:
    group = "rbac.authorization.k8s.io/v1"
    rules = [{"apiGroups": [""], "resources": [f"things{subject.number}"], "verbs": ["get"]}]
    subject.create(group, "ClusterRole", {"name": f"{subject.name}:part"}, rules=rules)
    selectors = [{"matchLabels": subject.labels}]
    subject.create(group, "ClusterRole", {"labels": {}}, aggregationRule={"clusterRoleSelectors": selectors})
    yield 1
    assert subject.get("clusterrole")["rules"] == rules


@case("garbage-collector", names=RBAC_NAMES)
def owned_role(subject: Subject) -> Steps:
    """A dependent has the name of its owner. Another one has that name as the UID of its missing owner."""
    group = "rbac.authorization.k8s.io/v1"
    owner = subject.create(group, "Role")
    reference = {"apiVersion": group, "kind": "Role", "name": subject.name, "uid": owner["metadata"]["uid"]}
    role = {"kind": "Role", "name": subject.name}
    subject.create(group, "RoleBinding", {"ownerReferences": [reference]}, roleRef=role)
    stray = {"name": f"stray-{subject.number}", "ownerReferences": [{**reference, "uid": subject.name}]}
    subject.create("v1", "ConfigMap", stray)
    yield 2
    assert subject.get("rolebinding") and not subject.list("configmaps")
    subject.delete("role")
    yield 2
    assert not subject.get("rolebinding")


@cache
def build_node_request() -> str:
    """Returns the `request` of a CSR for the client certificate of a kubelet."""
    requester = x509.Name.from_rfc4514_string("CN=system:node:worker,O=system:nodes")
    builder = x509.CertificateSigningRequestBuilder().subject_name(requester)
    request = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return b64encode(request.public_bytes(serialization.Encoding.PEM)).decode()


@case(
    "certificatesigningrequest-approving", "certificatesigningrequest-signing", "certificatesigningrequest-cleaner",
    names=WITH_COLONS, is_namespaced=False, tls=True,
)  # fmt: skip
def certificate(subject: Subject) -> Steps:
    signer, usages = "kubernetes.io/kube-apiserver-client-kubelet", ["digital signature", "client auth"]
    spec = {"request": build_node_request(), "signerName": signer, "usages": usages}
    subject.create("certificates.k8s.io/v1", "CertificateSigningRequest", spec=spec)
    yield 1
    assert subject.get("csr")["status"]["certificate"]
    yield 3700
    assert not subject.get("csr")


@case("validatingadmissionpolicy-status", is_namespaced=False)
def admission_policy(subject: Subject) -> Steps:
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "true"}]}
    subject.create("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", spec=spec)
    yield 1
    assert subject.get("validatingadmissionpolicy")["status"]["observedGeneration"] == 1


@case("storage-version-migrator", is_namespaced=False)
def migration(subject: Subject) -> Steps:
    subject.create("storagemigration.k8s.io/v1", "StorageVersionMigration", spec={"resource": {"resource": "secrets"}})
    yield 1
    assert find_condition(subject.get("storageversionmigration"), "Succeeded")


# ------------------------------------------------------------------------------------------------ tests


def test_each_controller_has_a_case():
    covered = {controller for each in CASES.values() for controller in each.controllers}
    assert covered == {*CONTROLLERS, *DISABLED_BY_DEFAULT}


@pytest.mark.parametrize("name", integration_if(lambda name: "job" not in name, CASES))
def test_the_outcome_does_not_depend_on_names(name: str):
    chosen = CASES[name]
    with LocalCluster(nodes=1, time="manual", **chosen.options) as kube:
        places = [(each, "default") for each in chosen.names]
        if chosen.is_namespaced:
            kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": OTHER_NAMESPACE}})
            places.append(("web", OTHER_NAMESPACE))
        runs = {place: chosen.steps(Subject(kube, *place, number)) for number, place in enumerate(places, start=1)}

        while True:
            delays_s = set()
            for place, steps in runs.items():
                print("name and namespace:", place)  # the last line identifies a run that fails
                delays_s.add(next(steps, None))
            (delay_s,) = delays_s
            if delay_s is None:
                break
            kube.advance(delay_s)

        # A case must not claim a controller that had nothing to do.
        for controller in chosen.controllers:
            requests = kube.requests.filter(user_agent=f"kube-controller-manager/kvcluster/{controller}")
            assert any(request.verb not in ("get", "list", "watch") for request in requests), controller
