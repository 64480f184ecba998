"""The user that a front proxy names in repeated headers. The expected users are those of kube-apiserver 1.34.3."""

from __future__ import annotations

import ssl

import pytest

from apiserver.server.auth.front_proxy import FrontProxies, ProxyHeaders
from kvcluster.support.security.pki import issue_client, make_ca


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({"x-remote-user": "ada\neve", "x-remote-uid": "1\n2"}, ("ada", "1")),
        ({"x-remote-user": "\neve", "x-remote-group": "ops"}, None),
        ({"x-remote-user": "\neve", "x-other": "bob", "x-remote-uid": "\n2"}, ("bob", "")),
    ],
)
def test_the_first_of_repeated_users_and_uids_counts(headers: dict[str, str], expected: tuple[str, str] | None):
    authority = make_ca("front-proxy")
    proxies = FrontProxies(authority.certificate, headers=ProxyHeaders(user=("x-remote-user", "x-other")))
    certificate = ssl.PEM_cert_to_DER_cert(issue_client(authority, "front").certificate.decode())
    user = proxies.find_user(headers, certificate)
    assert (None if user is None else (user.name, user.uid)) == expected
