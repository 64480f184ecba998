"""A server without authentication rejects cross-origin requests from browsers."""

from __future__ import annotations

import pytest

from apiserver.errors import StatusError
from apiserver.server.http.filters.access import check_origin


@pytest.mark.parametrize(
    "host",
    ["127.0.0.1:6443", "[::1]:6443", "localhost:6443", "localhost", "kubernetes.default.svc", "192.0.2.7:1", "node-1",
     "host.docker.internal:6443", "kubernetes.default.svc.cluster.local", ""],
)  # fmt: skip
def test_hosts_that_clients_use_are_accepted(host):
    check_origin({"host": host})


@pytest.mark.parametrize(
    "origin", ["http://localhost:8001", "http://127.0.0.1:8001", "http://[::1]:1", "https://a.localhost"]
)
def test_pages_from_localhost_are_accepted(origin):
    check_origin({"host": "127.0.0.1:6443", "origin": origin})


@pytest.mark.parametrize(
    "headers",
    [
        {"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"},  # the user has clicked a link
        {"sec-fetch-site": "same-origin", "sec-fetch-dest": "script"},
        {"sec-fetch-site": "none", "sec-fetch-dest": "document"},
    ],
)
def test_links_to_the_server_and_its_own_pages_work(headers):
    check_origin({"host": "127.0.0.1:6443", **headers})


@pytest.mark.parametrize(
    "headers",
    [
        {"host": "127.0.0.1:6443", "origin": "https://evil.example"},
        {"host": "127.0.0.1:6443", "origin": "http://192.0.2.1"},
        {"host": "127.0.0.1:6443", "origin": "http://[evil"},
        {"host": "127.0.0.1:6443", "origin": "http://127.0.0.1.evil.example"},
        {"host": "127.0.0.1:6443", "origin": "null"},
        {"host": "evil.example:6443"},
        {"host": "evil.example:6443", "origin": "http://evil.example:6443"},
        {"host": "127.0.0.1.evil.example"},
        {"host": "127.0.0.1:6443", "sec-fetch-site": "cross-site", "sec-fetch-dest": "image"},
    ],
)
def test_pages_from_other_hosts_are_rejected(headers):
    with pytest.raises(StatusError) as caught:
        check_origin(headers)
    assert caught.value.code == 403


@pytest.mark.parametrize("headers", [{"origin": "null"}, {"sec-fetch-site": "cross-site", "sec-fetch-dest": "image"}])
def test_pages_from_pods_do_not_use_the_credentials_of_kubectl_proxy(headers):
    """With access control, too: `kubectl proxy` adds its credentials to all requests of a browser."""
    with pytest.raises(StatusError):
        check_origin({"host": "127.0.0.1:6443", **headers}, is_local=False)
    check_origin({"host": "127.0.0.1:6443", **headers}, is_local=False, may_be_sandboxed=True)


async def test_pages_from_other_hosts_get_403(http):
    status, obj, _ = await http.call("GET", "/api/v1/pods", Origin="https://evil.example")
    assert (status, obj["reason"]) == (403, "Forbidden")
    status, _, _ = await http.call("GET", "/api/v1/pods", Origin=http.server.url)
    assert status == 200
