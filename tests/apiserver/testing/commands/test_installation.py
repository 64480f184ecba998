"""The manifests that install an operator need neither cert-manager, nor monitoring CRDs, nor a certain order."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from apiserver import LocalCluster, StatusError
from apiserver.client import ManifestError
from tests.apiserver.testing.installations import deployment, installation
from tests.helpers.repetitions import integration_after

EXAMPLES = Path(__file__).parents[4] / "examples"
WEBHOOKS = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: everything, annotations: {cert-manager.io/inject-ca-from: ops/serving}}
webhooks:
- name: everything.example.com
  clientConfig: {service: {namespace: ops, name: hooks}}
  rules: [{apiGroups: ["", apps], apiVersions: [v1], resources: [pods, deployments, configmaps], operations: [CREATE]}]
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com, annotations: {cert-manager.io/inject-ca-from: ops/serving}}
spec:
  group: example.com
  names: {kind: Site, plural: sites}
  scope: Namespaced
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: ops, name: hooks}}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.views.example.com, annotations: {cert-manager.io/inject-ca-from-secret: ops/root}}
spec: {group: views.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: ops, name: hooks}}
"""
CERTIFICATES = """
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: serving, namespace: ops}
spec: {secretName: serving-cert, dnsNames: [hooks.ops.svc], issuerRef: {name: root}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: root, namespace: ops}
spec: {ca: {secretName: root}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: root, namespace: ops}
spec: {secretName: root, isCA: true, issuerRef: {kind: ClusterIssuer, name: self-signed}}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: self-signed}
spec: {selfSigned: {}}
"""
MONITOR = {"apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor", "metadata": {"name": "metrics"}}
MANIFESTS = [WEBHOOKS, CERTIFICATES, MONITOR, *installation()[1:]]  # without the namespace


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.mark.parametrize("is_argument", integration_after(1, [True, False]))
def test_an_installation_gets_what_it_presupposes(is_argument: bool, caplog: pytest.LogCaptureFixture):
    with LocalCluster(install=MANIFESTS if is_argument else ()) as kube:
        if not is_argument:
            kube.install(MANIFESTS)
        kube.wait("deployment/mirror", "Available", namespace="ops")  # its own webhook has blocked nothing
        data = kube.get("secret/serving-cert", namespace="ops")["data"]
        serving, authority = (x509.load_pem_x509_certificate(b64decode(data[name])) for name in ("tls.crt", "ca.crt"))
        serving.verify_directly_issued_by(authority)
        assert (
            x509.DNSName("hooks.ops.svc")
            in serving.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        )
        callers = [
            kube.get("validatingwebhookconfiguration/everything")["webhooks"][0]["clientConfig"],
            kube.get("crd/sites.example.com")["spec"]["conversion"]["webhook"]["clientConfig"],
            kube.get("apiservice/v1.views.example.com")["spec"],
        ]
        assert [caller["caBundle"] for caller in callers] == [data["ca.crt"]] * 3
        kube.install(MANIFESTS)
        assert kube.get("secret/serving-cert", namespace="ops")["data"] == data
    for note in ("not installed: ServiceMonitor metrics", "namespace ops was created", "ops/root, ops/serving-cert"):
        assert note in caplog.text


@pytest.mark.integration
def test_a_chart_goes_into_the_namespace_that_only_its_binding_names(kube: LocalCluster):
    chart = [WEBHOOKS.split("---")[1], *({**obj, "metadata": {"name": "mirror"}} for obj in installation()[1:])]
    kube.install(chart, namespace="default")
    assert [obj["metadata"]["namespace"] for obj in kube.list("deployments", namespace="")] == ["default"]
    kube.install(chart)
    kube.wait("deployment/mirror", "Available", namespace="ops")


@pytest.mark.parametrize(
    "wrong", integration_after(1, ["{name: other, namespace: ops}", "{name: root, namespace: default}"])
)
def test_a_certificate_without_its_issuer_is_not_issued(
    kube: LocalCluster, wrong: str, caplog: pytest.LogCaptureFixture
):
    kube.install([WEBHOOKS, CERTIFICATES.replace("{name: root, namespace: ops}", wrong, 1), *installation()])
    assert kube.get("secret/serving-cert", namespace="ops") is None
    assert "ops/serving was not issued, because its issuer does not exist" in caplog.text


def test_a_namespace_that_only_certificates_use_is_created(kube: LocalCluster):
    kube.install(CERTIFICATES)
    assert kube.get("secret/serving-cert", namespace="ops")


@pytest.mark.integration
def test_the_crd_of_an_installation_counts_although_the_start_stores_it_separately():
    with LocalCluster(install=[EXAMPLES / "faulty_operators/site-crd.yaml", *installation()[1:]]) as kube:
        assert kube.get("deployment/mirror", namespace="ops")


@pytest.mark.integration
def test_the_setup_of_explore_needs_no_crd(tmp_path: Path):
    (path := tmp_path / "operator.yaml").write_text(yaml.safe_dump_all(installation()[1:]))
    with LocalCluster(install=[path]) as kube:
        assert kube.get("deployment/mirror", namespace="ops")


def test_other_manifests_fail_as_on_a_real_cluster(kube: LocalCluster):
    for manifests in (MONITOR, CERTIFICATES, [*installation(), {**MONITOR, "apiVersion": "example.com/v1"}]):
        with pytest.raises(ManifestError, match="its CustomResourceDefinition is not installed"):
            kube.apply(manifests)
    with pytest.raises(StatusError, match='namespaces "shop" not found'):
        kube.apply([{**deployment("web"), "metadata": {"name": "web", "namespace": "shop"}}, *installation()])


@pytest.mark.parametrize("write", integration_after(1, ["apply", "create", "argument"]))
def test_only_install_adapts_the_manifests_of_an_operator(kube: LocalCluster, write: str):
    crd = yaml.safe_load(WEBHOOKS.split("---")[1])
    chart = [crd, *({**obj, "metadata": {"name": "mirror"}} for obj in installation()[1:])]
    with ExitStack() as stack:
        if write == "argument":
            kube = stack.enter_context(LocalCluster(apply=chart))
        else:
            getattr(kube, write)(chart)
        assert [obj["metadata"]["namespace"] for obj in kube.list("deployments")] == ["default"]
        assert kube.get("namespace/ops") is None  # only the binding names it
        with pytest.raises(ManifestError, match="its CustomResourceDefinition is not installed"):
            kube.apply([*installation(), crd, CERTIFICATES, MONITOR])


@pytest.mark.integration
def test_the_objects_of_apply_follow_those_of_install():
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "ops"}}
    with LocalCluster(install=installation()[1:], apply=[settings]) as kube:
        kube.reset()
        assert kube.get("configmap/settings", namespace="ops")
