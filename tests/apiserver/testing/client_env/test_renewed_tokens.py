"""The tokens of `env(service_account=…)` and `run_operator` are renewed on the cluster's clock. Other tokens expire."""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import jwt
import pytest
import yaml

from apiserver import LocalCluster
from apiserver.client import Client, http_transport, load_kubeconfig
from apiserver.testing.client_env import renewed_tokens
from kvcluster.support.kubeconfig import renewal
from kvcluster.support.timing import unpatched
from tests.apiserver.testing.operator_pods import install
from tests.apiserver.testing.operator_pods import manager as manager
from tests.apiserver.testing.operator_pods import namespaces as namespaces

ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "operator"}}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0, controllers=None, scheduler=None, time="manual", authorization="RBAC") as cluster:
        yield cluster


@pytest.fixture
def pass_real_time(monkeypatch):
    """Moves the real time of the renewed tokens, and of nothing else."""

    class RealTime:
        passed_s = 0.0

        def monotonic(self) -> float:
            return unpatched.monotonic() + self.passed_s

    real_time = RealTime()
    monkeypatch.setattr(renewed_tokens, "unpatched", real_time)
    return lambda seconds: setattr(real_time, "passed_s", real_time.passed_s + seconds)


def read_token(kubeconfig: Path) -> str:
    user = yaml.safe_load(kubeconfig.read_text())["users"][0]["user"]
    assert user["token"] == Path(user["tokenFile"]).read_text()
    return user["token"]


def read_claims(token: str) -> dict:
    return jwt.decode(token, options={"verify_signature": False})


def is_accepted(kube: LocalCluster, token: str) -> bool:
    cluster = kube.kubeconfig()["clusters"][0]["cluster"]
    context = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    request = urllib.request.Request(f"{cluster['server']}/api", headers={"Authorization": f"Bearer {token}"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    try:
        opener.open(request).close()
    except urllib.error.HTTPError as error:
        with error:
            assert error.code == 401
        return False
    return True


@pytest.mark.integration
def test_the_token_is_renewed_and_a_replaced_one_lasts_for_two_real_minutes(kube, pass_real_time):
    kube.apply(ACCOUNT)
    with kube.env(service_account="default/operator", optional=True) as path:
        first = read_token(path)
        kube.advance(days=366)
        second = read_token(path)
        assert read_claims(second)["iat"] == int(kube.now_s())
        pass_real_time(100)
        kube.advance(days=366)
        tokens = [first, second, read_token(path)]
        assert [is_accepted(kube, token) for token in tokens] == [True, True, True]
        pass_real_time(21)
        assert [is_accepted(kube, token) for token in tokens] == [False, True, True]
        pass_real_time(100)
        assert [is_accepted(kube, token) for token in tokens] == [False, False, True]


@pytest.mark.integration
def test_a_client_that_reads_its_kubeconfig_once_works_for_a_year(kube, pass_real_time):
    kube.apply(ACCOUNT)
    with kube.env(service_account="default/operator") as path:
        first = read_token(path)
        kube.advance(days=364)
        pass_real_time(1000)
        assert is_accepted(kube, first)


@pytest.mark.integration
def test_other_tokens_expire_and_a_deleted_account_is_rejected(kube):
    kube.apply(ACCOUNT)

    async def request_token() -> str:
        async with kube.client() as client:
            tokens = "/api/v1/namespaces/default/serviceaccounts/operator/token"
            return (await client.raw(tokens, method="POST", body={"spec": {}}))["status"]["token"]

    other = asyncio.run(request_token())
    with kube.env(service_account="default/operator") as path:
        assert is_accepted(kube, other)
        kube.advance(days=2)
        assert not is_accepted(kube, other)
    kube.delete("serviceaccount/operator")
    kube.apply(ACCOUNT)
    kube.advance(days=2)
    assert not is_accepted(kube, read_token(path))


@pytest.mark.integration
def test_a_restore_revokes_a_renewed_token_only_with_the_first_one(kube):
    kube.apply(ACCOUNT)
    with kube.env(service_account="default/operator", optional=True) as earlier:
        snapshot = kube.snapshot()
    with kube.env(service_account="default/operator", optional=True) as later:
        kube.advance(days=400)
    kube.restore(snapshot)
    for _ in range(2):
        assert is_accepted(kube, read_token(earlier))
        assert not is_accepted(kube, read_token(later))
        kube.advance(days=400)


@pytest.mark.integration
def test_a_token_that_is_read_after_a_restore_lasts_for_a_year(kube, pass_real_time):
    kube.apply(ACCOUNT)
    with kube.env(service_account="default/operator") as path:
        snapshot = kube.snapshot()
        kube.advance(days=400)
        kube.restore(snapshot)
        token = read_token(path)
        kube.advance(days=2)
        pass_real_time(121)
        assert is_accepted(kube, token)


@pytest.mark.integration
def test_a_restore_brings_back_a_token_that_another_restore_has_revoked(kube):
    kube.apply(ACCOUNT)
    before = kube.snapshot()
    with kube.env(service_account="default/operator") as path:
        after = kube.snapshot()
        kube.advance(days=2)
        kube.restore(before)
        kube.advance(days=2)
        kube.restore(after)
        assert is_accepted(kube, read_token(path))


def test_a_renewal_keeps_the_edits_of_the_kubeconfig(kube):
    kube.apply(ACCOUNT)
    with kube.env(service_account="default/operator") as path:
        edited = json.loads(path.read_text())
        edited["contexts"][0]["context"]["namespace"] = "other"
        path.write_text(json.dumps(edited))
        kube.advance(days=366)
        assert json.loads(path.read_text())["contexts"] == edited["contexts"]
        assert is_accepted(kube, read_token(path))


async def test_our_own_client_reads_the_renewed_token(kube, pass_real_time, monkeypatch):
    monkeypatch.setattr(renewal, "RELOAD_S", 0)
    await kube.aio.apply(ACCOUNT)
    async with kube.aio.env(service_account="default/operator"), kube.aio.client() as client:
        await client.raw("/api")
        await kube.aio.advance(days=366)
        pass_real_time(121)
        await client.raw("/api")


@pytest.mark.integration
async def test_a_transport_keeps_the_token_of_the_file_when_it_connects_again(kube):
    await kube.aio.apply(ACCOUNT)
    async with kube.aio.env(service_account="default/operator") as path:
        transport = http_transport.HttpTransport.from_kubeconfig(load_kubeconfig(path)._replace(token="expired"))
        for _ in range(2):
            async with Client(transport) as client:
                await client.raw("/api")


@pytest.mark.integration
def test_the_tokens_in_the_pod_of_an_operator_are_renewed(kube, namespaces, manager, tmp_path):
    install(kube, has_webhook=False)
    sources = [{"serviceAccountToken": {"path": "own"}}]
    deployment = kube.get("deployment/operator", namespace="system")
    spec = deployment["spec"]["template"]["spec"]
    spec["volumes"].append({"name": "tokens", "projected": {"sources": sources}})
    spec["containers"][0]["volumeMounts"].append({"name": "tokens", "mountPath": "/etc/no-such-tokens"})
    kube.patch("deployment/operator", {"spec": {"template": {"spec": spec}}}, namespace="system")
    script = Path(manager[0])
    # The manager ends with its watch, which the advance closes. The process must stay.
    reporting = script.read_text().replace("exec ", 'echo -n "$KUBECONFIG" > "$OUT/path"\n')
    script.write_text(f"{reporting}exec sleep 600\n")

    with kube.run_operator(manager, env={"OUT": str(tmp_path), "KUBECONFIG": "{kubeconfig}"}):
        kubeconfig = Path((tmp_path / "path").read_text())
        first = read_token(kubeconfig)
        kube.advance(days=366)
        token, pod = read_token(kubeconfig), kubeconfig.parents[1]
        assert read_claims(token)["iat"] == int(kube.now_s())
        assert read_claims(token)["jti"] == read_claims(first)["jti"]  # which names the process
        assert (pod / "account/token").read_text() == token != (pod / "volumes/tokens/own").read_text()
        assert is_accepted(kube, first)
