"""`apiserver try` fails only what fails on every cluster, and warns about what depends on something that it cannot see."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from apiserver import LocalCluster
from apiserver.cli.app import app
from apiserver.client import Object
from tests.apiserver.diagnosis.test_verdicts import CRD, cache
from tests.apiserver.manifest_check.test_helm_hooks_integration import SUCCEEDED, hook
from tests.helpers.builders import config_map, container, deployment, job, pod

RBAC = "rbac.authorization.k8s.io/v1"
READS_SECRET = container(envFrom=[{"secretRef": {"name": "password"}}])


@pytest.fixture
def check(tmp_path):
    def run(*objects: Object) -> tuple[int, str]:
        (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
        result = CliRunner().invoke(app, ["try", str(tmp_path)], env={"GITHUB_STEP_SUMMARY": None})
        return result.exit_code, result.output

    return run


def with_pods(workload: Object, **spec: object) -> Object:
    workload["spec"]["template"]["spec"] |= spec
    return workload


def serving(name: str, port: int) -> Object:
    ports = [{"name": "plain", "containerPort": port}]
    return with_pods(deployment(name, labels={"app": "shop", "part": name}), containers=[container(ports=ports)])


def service(*target_ports: str | int, namespace: str = "default") -> Object:
    ports = [{"name": f"p{n}", "port": 80 + n, "targetPort": target} for n, target in enumerate(target_ports)]
    metadata = {"name": "shop", "namespace": namespace}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": {"selector": {"app": "shop"}, "ports": ports},
    }


def allow(verb: str, resource: str) -> list[Object]:
    rules = [{"apiGroups": [""], "resources": [resource], "verbs": [verb]}]
    binding = {"roleRef": {"kind": "Role", "name": "own"}, "subjects": [{"kind": "ServiceAccount", "name": "default"}]}
    return [
        {"apiVersion": RBAC, "kind": "Role", "metadata": {"name": "own"}, "rules": rules},
        {"apiVersion": RBAC, "kind": "RoleBinding", "metadata": {"name": "own"}, **binding},
    ]


@pytest.mark.parametrize(
    ("verb", "init", "code"),
    [("create", [container("init")], 0), ("get", [container("init")], 1), ("create", [], 1)],
)
def test_a_container_that_has_started_may_create_a_secret(check, verb, init, code):
    result, output = check(
        *allow(verb, "secrets"), with_pods(deployment(), initContainers=init, containers=[READS_SECRET])
    )
    assert (result, "has the right to create it" in output) == (code, code == 0), output


def test_a_service_may_get_its_pods_elsewhere(check):
    code, output = check(*allow("patch", "pods"), pod(), service(80), service(80, namespace="kube-system"))
    assert code == 0 and "has the right to set labels" in output and "depend on the cluster" in output, output


@pytest.mark.parametrize("namespace", ["default", "kube-system"])
def test_a_misspelled_selector_is_not_excused(check, namespace):
    web, misspelled = pod("web"), service(80, namespace=namespace)
    web["metadata"] |= {"namespace": namespace, "labels": {"app": "web"}}
    misspelled["spec"]["selector"] = {"app": "wbe"}
    code, output = check(*allow("patch", "pods"), web, misspelled)
    assert code == 1 and "no pod has the labels app=wbe" in output, output


def test_an_unused_port_is_a_warning_unless_an_ingress_needs_it(check):
    objects = (serving("web", 8080), service("plain", "secure"))
    code, output = check(*objects)
    assert code == 0 and 'no pod has a port "secure"' in output, output
    spec = {"defaultBackend": {"service": {"name": "shop", "port": {"number": 81}}}}
    ingress = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "shop"}, "spec": spec}
    assert check(*objects, ingress)[0] == 1


def test_a_numeric_port_leads_to_every_selected_workload(check):
    migration = job("migrate")
    migration["spec"]["template"]["metadata"] = {"labels": {"app": "shop"}}
    objects = (serving("web", 8080), serving("cache", 6379), hook(migration, "pre-upgrade", **SUCCEEDED))
    code, output = check(*objects, service(8080))
    assert (code, output.count("leads to deployment/cache"), output.count("leads to job/migrate")) == (0, 1, 1), output
    assert "warning" not in check(*objects, service("plain"))[1]


@pytest.mark.parametrize(("key", "warns"), [("HOST", False), ("OTHER", True)])
def test_a_variable_must_be_defined_above_its_reference(check, key, warns):
    env = [
        {"name": "URL", "value": "$(HOST):$$(PORT)"},
        {"name": "HOST", "value": "db"},
        {"name": "PORT", "value": "$(HOST)"},
    ]
    main = container(env=env, envFrom=[{"configMapRef": {"name": "settings"}}])
    code, output = check(config_map("settings") | {"data": {key: "x"}}, pod(containers=[main]))
    assert (code, output.count("keeps the text")) == (0, warns), output


def test_a_null_that_only_server_side_apply_rejects_is_a_warning(check):
    crd = json.loads(json.dumps(CRD))
    spec = {"type": "object", "properties": {"limits": {"type": "object"}}}
    crd["spec"]["versions"][0]["schema"] = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    code, output = check(crd, cache() | {"spec": {"limits": None}})
    assert code == 0 and "rejects its fields that are null" in output, output


def test_the_dump_of_a_healthy_cluster_is_accepted(check):
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}}
    with LocalCluster(nodes=5, time="manual") as kube:
        kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
        for obj in (serving("web", 80), service(80), job("once"), pod("alone", nodeName="node-4")):
            kube.apply({**obj, "metadata": {**obj["metadata"], "namespace": "shop"}})
        kube.apply([secret, with_pods(deployment("reader"), containers=[READS_SECRET])])
        kube.advance(30)
        resources = ("pods", "services", "deployments", "replicasets", "jobs")
        dump = [obj for name in ("default", "shop") for each in resources for obj in kube.list(each, namespace=name)]
    code, output = check(*dump)
    assert code == 0 and output.count("warning:") == 1 and "has no objects of that kind" in output, output


def test_a_dump_may_come_from_a_cluster_with_other_nodes_and_addresses(check):
    web, exposed, headless = with_pods(serving("web", 80), nodeSelector={"pool": "large"}), service(80), service(80)
    exposed["spec"] |= {"type": "NodePort", "clusterIP": "fd00::5", "ipFamilies": ["IPv6"]}
    exposed["spec"]["ports"][0]["nodePort"] = 8080
    headless["metadata"]["name"] = "all"
    headless["spec"] |= {"clusterIP": "None", "clusterIPs": ["None"], "ipFamilies": ["IPv6"]}
    objects = (web, exposed, headless)
    for number, obj in enumerate(objects):
        obj["metadata"]["uid"] = f"uid-{number}"
    code, output = check(*objects)
    assert code == 0 and "it needs a node with the labels pool=large" in output, output
