"""In a cluster with default options, RBAC decides about every identity but the administrator."""

import base64
import json
import ssl
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.errors import StatusError

ACCOUNT = "system:serviceaccount:default:default"
READER = """
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default}]
"""
PODS = "/api/v1/namespaces/default/pods"


def send(url, headers=None, context=None):
    try:
        with urlopen(Request(url, headers=headers or {}), context=context) as response:
            return response.status
    except HTTPError as error:
        with error:
            return error.code


def send_over_tls(kubeconfig, path, token=None):
    cluster = kubeconfig["clusters"][0]["cluster"]
    assert cluster["server"].startswith("https://")
    context = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    return send(cluster["server"] + path, {"Authorization": f"Bearer {token}"} if token else {}, context)


def test_an_impersonated_account_has_only_its_roles():
    with LocalCluster() as kube:
        assert send(kube.url + PODS) == 200
        assert send(kube.url + PODS, {"Impersonate-User": ACCOUNT}) == 403
        kube.apply(READER)
        assert send(kube.url + PODS, {"Impersonate-User": ACCOUNT}) == 200
        kube.reset()
        assert send(kube.url + PODS, {"Impersonate-User": ACCOUNT}) == 403


def test_the_token_of_env_needs_no_option_and_has_only_its_roles():
    with LocalCluster(apply=[READER]) as kube, kube.env(service_account="default/default"):
        kubeconfig = kube.kubeconfig()
        token = kubeconfig["users"][0]["user"]["token"]
        assert send_over_tls(kubeconfig, PODS, token) == 200
        assert send_over_tls(kubeconfig, "/api/v1/secrets", token) == 403
        assert kube.url.startswith("http://")


@pytest.mark.parametrize(
    ("options", "anonymous"), [({}, 403), ({"tls": True}, 403), ({"authorization": "AlwaysAllow"}, 401)]
)
def test_missing_credentials_are_no_administrator_on_a_tls_port(options, anonymous):
    with LocalCluster(**options) as kube:
        kubeconfig = kube.kubeconfig("ada")
        assert send_over_tls(kubeconfig, PODS) == anonymous
        assert [send_over_tls(kubeconfig, path) for path in ("/version", "/readyz")] == [200, 200]
        assert [send_over_tls(kubeconfig, "/version", token) for token in ("unknown", "a.b.c")] == [401, 401]


def test_always_allow_keeps_plain_http_and_allows_every_identity():
    with LocalCluster(authorization="AlwaysAllow") as kube:
        assert kube.url.startswith("http://")
        assert send(kube.url + PODS, {"Impersonate-User": ACCOUNT}) == 200
        with pytest.raises(RuntimeError, match="AlwaysAllow"):
            kube.env(service_account="default/default")


def test_the_default_bindings_are_stored_only_when_a_request_depends_on_them():
    with LocalCluster(apply=[READER]) as kube:
        assert send(kube.url + PODS) == 200
        assert kube.list("clusterrolebindings") == []
        with urlopen(f"{kube.url}/apis/rbac.authorization.k8s.io/v1/clusterrolebindings") as response:
            assert "system:discovery" in [binding["metadata"]["name"] for binding in json.load(response)["items"]]
        kube.reset()
        assert kube.get("clusterrolebinding/cluster-admin") is not None


def test_the_name_of_a_default_binding_is_taken_before_it_is_stored():
    binding = READER.replace("RoleBinding", "ClusterRoleBinding").replace("reader", "cluster-admin")
    with LocalCluster() as kube:
        with pytest.raises(StatusError, match="already exists"):
            kube.create(binding.replace("name: default", "name: default, namespace: default"))
        assert send(kube.url + PODS, {"Impersonate-User": ACCOUNT}) == 403
