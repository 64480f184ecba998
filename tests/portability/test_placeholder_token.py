"""The .NET client rejects a kubeconfig whose user has no credentials."""

from __future__ import annotations

from http.client import HTTPConnection
from urllib.parse import urlsplit

from apiserver import LocalCluster
from apiserver.config import AccessConfig, ApiServerConfig
from tests.helpers.waiting import WAIT_S


def list_secrets(url: str, token: str) -> int:
    """Returns the status of the response."""
    connection = HTTPConnection(urlsplit(url).netloc, timeout=WAIT_S)
    try:
        connection.request("GET", "/api/v1/secrets", headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().status
    finally:
        connection.close()


def test_the_kubeconfig_of_an_open_cluster_has_a_token_that_grants_nothing():
    with LocalCluster(nodes=0) as kube:
        token = kube.kubeconfig()["users"][0]["user"]["token"]
        assert list_secrets(kube.url, token) == 200
    with LocalCluster(nodes=0, server=ApiServerConfig(access=AccessConfig(anonymous_auth=False))) as secured:
        assert list_secrets(secured.url, token) == 401
