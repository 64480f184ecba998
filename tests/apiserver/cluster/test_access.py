"""Access to local clusters: kubeconfigs for administrators and other users, and the role of the scheduler."""

from __future__ import annotations

import asyncio

import pytest
import yaml

from apiserver.client import Client, HttpTransport, is_ready, load_kubeconfig
from apiserver.config import AccessConfig
from apiserver.scheduler import Scheduler, SchedulerConfig
from apiserver.server.auth import User
from apiserver.testing.local_backend import LocalBackend
from kvcluster.support.security.pki import issue_serving, make_ca, write_pair
from tests.apiserver.changes import until

WHOAMI = "authentication.k8s.io/v1/selfsubjectreviews"
REVIEW = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {
        "replicas": 3,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]},
        },
    },
}


async def whoami(kubeconfig, directory):
    """Returns the name and groups that the server assigns to the user of a kubeconfig."""
    path = directory / "kubeconfig"
    path.write_text(yaml.safe_dump(kubeconfig))
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(path))
    try:
        user = (await Client(transport).create(WHOAMI, REVIEW))["status"]["userInfo"]
        return user["username"], user["groups"]
    finally:
        await transport.close()


@pytest.mark.integration
async def test_kubeconfigs_are_for_the_administrator_or_a_named_user(tmp_path):
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, authorization="RBAC") as cluster:
        admin = await whoami(cluster.endpoint.kubeconfig(), tmp_path)
        assert admin == ("kubernetes-admin", ["system:masters", "system:authenticated"])
        ada = await whoami(await cluster.endpoint.kubeconfig_over_tls("ada", ["dev"]), tmp_path)
        assert ada == ("ada", ["dev", "system:authenticated"])


async def test_beside_plain_http_a_user_gets_a_certificate_for_a_second_port(tmp_path):
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
        document = await cluster.endpoint.kubeconfig_over_tls("ada", ["dev"])
        assert (await whoami(document, tmp_path))[0] == "ada"


async def test_with_a_given_certificate_the_administrator_has_a_token(tmp_path):
    authority = make_ca()
    write_pair(tmp_path, "tls", issue_serving(authority, ["127.0.0.1"]))
    (tmp_path / "tls.crt").write_bytes((tmp_path / "tls.crt").read_bytes() + authority.certificate)
    files = {"tls_cert_file": str(tmp_path / "tls.crt"), "tls_private_key_file": str(tmp_path / "tls.key")}
    access = AccessConfig(**files, authorization_modes=("RBAC",))
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, access=access) as cluster:
        assert cluster.endpoint.kubeconfig()["users"][0]["user"].keys() == {"token"}
        assert (await whoami(cluster.endpoint.kubeconfig(), tmp_path))[0] == "kubernetes-admin"
        with pytest.raises(LookupError):  # the cluster cannot sign certificates for users
            await cluster.endpoint.kubeconfig_over_tls("ada")


@pytest.mark.integration
async def test_the_bootstrap_role_of_the_scheduler_is_sufficient():
    async with LocalBackend(nodes=2, scheduler=None, authorization="RBAC") as cluster:
        user = User("system:kube-scheduler", groups=("system:authenticated",))
        scheduler = asyncio.create_task(Scheduler(cluster.client(user), SchedulerConfig()).run())
        try:
            client = cluster.client()
            await client.create("apps/v1/deployments", DEPLOYMENT)
            await until(client, "pods", lambda pods: sum(map(is_ready, pods)) == 3)
        finally:
            scheduler.cancel()
            await asyncio.gather(scheduler, return_exceptions=True)
