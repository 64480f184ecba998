"""Bootstrap tokens, with which nodes join."""

from __future__ import annotations

from base64 import b64encode

import pytest

from apiserver.server.auth import BootstrapTokens

NOW_S = 1_767_225_600.0  # 2026-01-01
DATA = {
    "token-id": "abcdef",
    "token-secret": "0123456789abcdef",
    "usage-bootstrap-authentication": "true",
    "expiration": "2026-01-02T00:00:00Z",
    "auth-extra-groups": "system:bootstrappers:kubeadm:default-node-token",
}


def secret(changes, type="bootstrap.kubernetes.io/token"):
    data = {key: b64encode(value.encode()).decode() for key, value in {**DATA, **changes}.items() if value is not None}
    return {"metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}, "type": type, "data": data}


async def user_of(token, stored):
    async def find(resource, namespace, name):
        return stored if (resource, namespace, name) == ("secrets", "kube-system", "bootstrap-token-abcdef") else None

    return await BootstrapTokens(find, lambda: NOW_S).find_user(token)


async def test_the_owner_of_a_token_is_a_bootstrapper():
    user = await user_of("abcdef.0123456789abcdef", secret({}))
    assert user is not None
    assert user.name == "system:bootstrap:abcdef"
    assert user.groups == (
        "system:bootstrappers",
        "system:bootstrappers:kubeadm:default-node-token",
        "system:authenticated",
    )


@pytest.mark.parametrize(
    "changes",
    [
        {"expiration": "2025-12-31T23:59:59Z"},
        {"expiration": "tomorrow"},
        {"usage-bootstrap-authentication": None},
        {"token-id": "another"},
        {"auth-extra-groups": "system:masters"},
    ],
    ids=str,
)
async def test_such_a_token_is_rejected(changes):
    assert await user_of("abcdef.0123456789abcdef", secret(changes)) is None


async def test_a_token_needs_its_secret():
    assert await user_of("abcdef.0123456789abcdee", secret({})) is None
    assert await user_of("abcdef.0123456789abcdef", None) is None, "the token was deleted, or is another cluster's"
    assert await user_of("abcdef.0123456789abcdef", secret({}, type="Opaque")) is None
