"""The operator's process in the place of its pod: its files, its configuration, its ports and its webhooks."""

from __future__ import annotations

import base64
import http.server
import logging
import os
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver import LocalCluster
from apiserver.testing.operator import operator_pod
from apiserver.testing.processes import container_spec
from apiserver.testing.processes.container import fill_arguments, find_arguments
from apiserver.testing.processes.errors import OperatorStartError
from tests.apiserver.testing import replicas
from tests.apiserver.testing.operator_pods import CERTIFICATE, MANIFESTS, PAIR, create_site, install
from tests.apiserver.testing.operator_pods import free_port as free_port
from tests.apiserver.testing.operator_pods import manager as manager
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Site, plural: sites}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {service: {namespace: system, name: hook}, caBundle: BUNDLE}
  versions:
  - name: v1
    served: true
    storage: true
    schema: &any {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  - {name: v2, served: true, storage: false, schema: *any}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.mark.integration
def test_the_process_has_what_its_deployment_says_also_after_a_restart(
    kube: LocalCluster, namespaces: None, manager: list[str]
):
    install(kube)
    with kube.run_operator(manager) as operator:
        seen = {"config": "first", "elects": "True", "greeting": "hello", "has-pod-name": "True", "namespace": "system"}
        assert create_site(kube) == seen
        kube.patch("configmap/settings", {"data": {"config": "second", "word": "bye"}}, namespace="system")
        operator.wait_idle()
        assert create_site(kube, "wiki") == {**seen, "config": "second"}
        operator.restart()
        assert create_site(kube, "shop") == {**seen, "config": "second", "greeting": "bye"}


@pytest.mark.integration
def test_mount_points_exist_only_in_the_pod_and_only_shared_files_are_the_hosts(
    kube: LocalCluster, namespaces: None, manager: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    install(kube, has_webhook=False)
    monkeypatch.chdir(tmp_path)
    (results := tmp_path / "results").mkdir()
    own = f"/tmp/no-such-operator-{os.getpid()}"
    script = f"""
        cat /no-such-operator.yaml >results/seen
        touch /etc/no-such-operator/new || echo ", read-only" >>results/seen
        touch {own} lost && exec {manager[0]}"""
    with kube.run_operator(["sh", "-c", script], shared=[results]):
        assert (results / "seen").read_text() == "first, read-only\n"
        for path in (own, "lost", "/no-such-operator.yaml", "/etc/no-such-operator", "/var/lib/no-such-operator"):
            assert not os.path.lexists(path)


@pytest.mark.integration
def test_a_symlink_at_a_sub_path_does_not_mount_the_hosts_files_after_a_restart(
    kube: LocalCluster, namespaces: None, manager: list[str], tmp_path: Path
):
    install(kube, has_webhook=False)
    mount = {"name": "scratch", "mountPath": "/no-such-data", "subPath": "data"}
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "manager", "volumeMounts": [mount]}]}}}}
    kube.patch("deployment/operator", patch, namespace="system", patch_type="strategic")
    script = f"cd /tmp; mv data old; ln -s {tmp_path} data; exec {manager[0]}"
    with (
        kube.run_operator(["sh", "-c", script]) as operator,
        pytest.raises(OperatorStartError, match="escapes its volume"),
    ):
        operator.restart()


@pytest.mark.integration
def test_an_operator_neither_finds_nor_replaces_the_certificate_of_the_developer(
    kube: LocalCluster, namespaces: None, monkeypatch: pytest.MonkeyPatch
):
    replicas.install(kube)
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:  # in place of the developer's k8s-webhook-server
        monkeypatch.setattr(container_spec, "DEVELOPER_DIRS", [directory])
        (key := Path(directory, "tls.key")).write_text("the developer's")
        with kube.run_operator(
            ["sh", "-c", f'test ! -e {key} && echo new >{key} && exec "$@"', "sh", *replicas.command()]
        ):
            assert key.read_text() == "the developer's"


@pytest.mark.integration
def test_the_start_waits_for_a_certificate_that_arrives_later(kube: LocalCluster, namespaces: None, manager: list[str]):
    install(kube, has_certificate=False)

    def issue() -> None:
        kube.requests.wait(verb="watch", resource="configmaps", namespace="default", timeout_s=WAIT_S)
        kube.patch("secret/certificate", CERTIFICATE, namespace="system")

    threading.Thread(target=issue).start()
    with kube.run_operator(manager):
        assert create_site(kube)


@pytest.mark.integration
def test_a_conversion_webhook_is_called(kube: LocalCluster, namespaces: None, manager: list[str]):
    install(kube, has_webhook=False)
    kube.apply(yaml.safe_load(CRD.replace("BUNDLE", base64.b64encode(PAIR.certificate).decode())))
    with kube.run_operator(manager):
        [site] = kube.apply({"apiVersion": "example.com/v2", "kind": "Site", "metadata": {"name": "blog"}})
    assert site["isConverted"]


@pytest.fixture
def host_server() -> Iterator[str]:
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.integration
def test_a_local_url_in_a_variable_leads_to_the_host(
    kube: LocalCluster, namespaces: None, manager: list[str], host_server: str
):
    install(kube, has_webhook=False)
    fetch = "import os, urllib.request; urllib.request.urlopen(os.environ['DATABASE'])"
    command = ["sh", "-c", f'"{sys.executable}" -S -c "{fetch}"; exec {manager[0]}']
    with kube.run_operator(command, env={"DATABASE": host_server}) as operator:
        assert "HTTP Error 501" in operator.logs()


@pytest.mark.integration
def test_the_operator_can_listen_at_a_local_url(
    kube: LocalCluster, namespaces: None, manager: list[str], free_port: int
):
    install(kube, free_port)
    with kube.run_operator(manager, env={"LISTEN": f"http://localhost:{free_port}"}):
        assert create_site(kube)


@pytest.mark.integration
def test_a_volume_covers_the_working_directory_of_an_operator(
    kube: LocalCluster, namespaces: None, manager: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    (project := tmp_path / "project").mkdir()
    monkeypatch.chdir(project)
    (project / "work").write_text("kept")
    kube.apply(yaml.safe_load(MANIFESTS.replace("PORT", "9443").replace("/etc/no-such-operator}", f"{project}}}")))
    with kube.run_operator(["sh", "-c", f"ls; exec {manager[0]}"]) as operator:
        assert operator.logs().startswith("config\nword\n")


@pytest.mark.parametrize("reference", integration_after(1, ["serviceaccount/operator", "deployment/operator"]))
def test_a_pod_without_a_token_does_not_start(kube: LocalCluster, manager: list[str], reference: str):
    install(kube, has_webhook=False)
    setting = {"automountServiceAccountToken": False}
    patch = {"spec": {"template": {"spec": setting}}} if reference.startswith("deployment") else setting
    kube.patch(reference, patch, namespace="system")
    with pytest.raises(ValueError, match="has no token: automountServiceAccountToken is false"):
        kube.run_operator(manager).start()


@pytest.mark.integration
def test_without_user_namespaces_flags_lead_to_the_volumes(
    kube: LocalCluster,
    manager: list[str],
    free_port: int,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
):
    caplog.set_level(logging.INFO, "apiserver.testing")
    monkeypatch.setattr(operator_pod, "find_host_pod_obstacle", lambda: "Operation not permitted")
    install(kube, free_port)
    with kube.run_operator(manager):
        seen = {"config": "first", "elects": "False", "greeting": "hello", "has-pod-name": "False", "namespace": ""}
        assert create_site(kube) == seen
    assert "The operator runs without user namespaces (Operation not permitted), so it shares" in caplog.text


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"args": ["--name=$(NAME)"]}, ["--name=blog"]),
        ({"command": ["/operator", "start"], "args": ["-v"]}, ["start", "-v"]),
        ({"command": ["tini", "--", "/usr/bin/manager", "run"]}, ["run"]),
        ({"command": ["python3", "-m", "operator"], "args": ["--leader-elect"]}, ["--leader-elect"]),
        ({"command": ["sh", "-c"], "args": ["exec /operator"]}, []),
    ],
)
def test_the_arguments_are_what_follows_the_command_of_the_image(container: dict[str, Any], expected: list[str]):
    assert find_arguments(container, "./bin/manager", {"NAME": "blog"}) == expected


@pytest.mark.parametrize(
    ("own", "arguments", "command", "expected"),
    [
        ("python3 migrate.py", "--to 5", "bin/python", "bin/python migrate.py --to 5"),
        ("/bin/sh migrate.sh", "", "bash", "bash migrate.sh"),
        ("", "python3 app.py up", "bin/python app.py {args}", "bin/python app.py up"),
        ("", "redis-server --save 1", "/usr/bin/redis-server", "/usr/bin/redis-server --save 1"),
        ("", "--user postgres", "postgres", "postgres --user postgres"),
        ("", "manager -v", "./manager manager {args}", "./manager manager -v"),
        ("python", "-m app up", "python {args}", "python -m app up"),
        ("python -m", "app up", "python -m app {args}", "python -m app up"),
        ("", "app.py up", "uv run app.py {args}", "uv run app.py up"),
        ("dbmate", "migrate", "./dbmate --dir db/migrate {args}", "./dbmate --dir db/migrate migrate"),
    ],
)
def test_the_command_of_a_rule_loses_no_script_and_no_argument(own, arguments, command, expected):
    container = {"command": own.split(), "args": arguments.split()}
    assert fill_arguments(container, command.split(), {}) == expected.split()


RECONNECTING_OPERATOR = """
import time
from kubernetes import client, config, watch
from urllib3.exceptions import HTTPError

config.load_incluster_config()
api = client.CoreV1Api()
while True:
    try:
        for event in watch.Watch().stream(api.list_namespaced_config_map, "default", label_selector="site", timeout_seconds=600):
            api.create_namespaced_secret("default", {"metadata": {"name": event["object"].metadata.name}})
    except HTTPError:
        time.sleep(0.05)
"""


@pytest.mark.integration
def test_the_process_reaches_the_api_server_again_after_an_outage(kube: LocalCluster, namespaces: None):
    install(kube, has_webhook=False)
    with kube.run_operator([sys.executable, "-c", RECONNECTING_OPERATOR]) as operator:
        kube.requests.wait(verb="watch", process=operator.process, timeout_s=WAIT_S)
        with kube.outage() as outage:
            kube.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "blog", "labels": {"site": ""}}})
        assert outage.hits == 1
        kube.requests.wait(verb="create", resource="secrets", process=operator.process, timeout_s=WAIT_S)
