"""Bootstrap tokens sign the cluster-info ConfigMap, and are deleted when they expire."""

from __future__ import annotations

from apiserver.controllers.auth.bootstrap_tokens import sign
from apiserver.objects.meta import format_time

NAMES = ("bootstrap-signer-controller", "token-cleaner-controller")


def test_the_signature_is_that_of_kubernetes():
    """The expected signature was produced by kube-controller-manager 1.34.3."""
    signature = "eyJhbGciOiJIUzI1NiIsImtpZCI6ImF5Nzh3aiJ9.."
    assert sign("", "ay78wj", "n861jpmg7pna2yo6").startswith(signature)


async def test_tokens_sign_until_they_expire(world):
    info = {"metadata": {"name": "cluster-info", "namespace": "kube-public"}, "data": {"kubeconfig": "{}"}}
    await world.client.create("configmaps", {"apiVersion": "v1", "kind": "ConfigMap", **info})
    data = {
        "token-id": "abcdef",
        "token-secret": "0123456789abcdef",
        "usage-bootstrap-signing": "true",
        "expiration": format_time(world.clock.now_s() + 3600),
    }
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"},
        "stringData": data,
    }
    await world.client.create("secrets", secret)
    await world.run(*NAMES)

    async def signatures():
        found = await world.client.get("configmaps", "cluster-info", "kube-public")
        return {key: value for key, value in found["data"].items() if key.startswith("jws-")}

    signed = {"jws-kubeconfig-abcdef": sign("{}", "abcdef", "0123456789abcdef")}
    assert await world.until(signatures) == signed

    async def is_forgotten():
        secrets, _ = await world.client.list_all("secrets", "kube-system")
        return not secrets and not await signatures()

    assert await world.until(is_forgotten, step_s=60.0)
