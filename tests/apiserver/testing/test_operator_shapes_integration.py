"""Installations that differ from Kubebuilder's: a token from a Secret, and a webhook in a second Deployment."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from apiserver import LocalCluster, StatusError
from apiserver.testing.access import backend_of
from tests.apiserver.testing.operator_pods import create_site, install
from tests.apiserver.testing.operator_pods import free_port as free_port
from tests.apiserver.testing.operator_pods import manager as manager

TOKEN_SECRET = """
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: token, namespace: system, annotations: {kubernetes.io/service-account.name: operator}}
"""
CLIENT = """
import http.client, json, os, ssl
token = os.environ.get("TOKEN") or open(os.environ["TOKEN_FILE"]).read()
server = json.load(open(os.environ["KUBECONFIG"]))["clusters"][0]["cluster"]["server"]
connection = http.client.HTTPSConnection(server.removeprefix("https://"), context=ssl._create_unverified_context())
connection.request("GET", "/api/v1/namespaces/default/limitranges?watch=1", headers={"Authorization": f"Bearer {token}"})
connection.getresponse().read()
"""
FROM_VARIABLE = {"env": [{"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "token", "key": "token"}}}]}
FROM_FILE = {
    "env": [{"name": "TOKEN_FILE", "value": "/etc/no-such-login/token"}],
    "volumeMounts": [{"name": "token", "mountPath": "/etc/no-such-login"}],
}
SECOND_DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: admission, namespace: system}
spec:
  selector: {matchLabels: {app: admission}}
  template: {metadata: {labels: {app: admission}}, spec: {containers: [{name: server, image: admission}]}}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("container", "volume"),
    [
        pytest.param(FROM_VARIABLE, {"emptyDir": {}}, id="variable"),
        pytest.param(FROM_FILE, {"secret": {"secretName": "token"}}, id="volume"),
        pytest.param(FROM_FILE, {"projected": {"sources": [{"secret": {"name": "token"}}]}}, id="projected"),
    ],
)
def test_a_token_from_a_secret_names_each_process(kube: LocalCluster, container: dict, volume: dict):
    install(kube, has_webhook=False)
    kube.apply(TOKEN_SECRET)
    spec = {
        "automountServiceAccountToken": False,
        "containers": [{"name": "manager", **container}],
        "volumes": [{"name": "token", **volume}],
    }
    kube.patch("deployment/operator", {"spec": {"template": {"spec": spec}}}, namespace="system")
    with kube.run_operator([sys.executable, "-S", "-c", CLIENT], env={"KUBECONFIG": "{kubeconfig}"}) as operator:
        operator.restart()
        first, second = backend_of(kube).operators.attached[0].supervisor.own_requests
    assert first.process != second.process  # a fence selects requests by this name
    assert first.status == second.status == 200


def test_a_request_that_needs_a_webhook_of_a_second_deployment_fails_with_the_way_out(
    kube: LocalCluster, manager: list[str], free_port: int
):
    install(kube, free_port)
    kube.apply(SECOND_DEPLOYMENT)
    kube.patch("service/hook", {"spec": {"selector": {"app": "admission"}}}, namespace="system")
    with kube.run_operator(manager):
        pod = backend_of(kube).operators.attached[0].supervisor.pod
        assert not pod.blocking_webhook
        with pytest.raises(StatusError, match="a second Deployment, admission, .*remove these webhooks") as raised:
            create_site(kube)
        assert pod.blocking_webhook
        assert pod.blocking_webhook in raised.value.message
