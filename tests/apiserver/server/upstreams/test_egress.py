"""Calls to webhooks: the choice of a proxy, and the renewal of credentials."""

import json

import pytest
from aiohttp import web

from apiserver.server.admission.webhooks import CallError
from apiserver.server.configuration.webhook_calls import WebhookClient
from apiserver.server.upstreams.egress import choose_proxy, find_proxy
from kvcluster.support.kubeconfig import load_kubeconfig
from tests.helpers.waiting import WAIT_S


def test_no_proxy_and_local_hosts_are_reached_directly():
    environment = {"HTTPS_PROXY": "proxy:1", "NO_PROXY": "192.0.2.0/25, a.test,.b.test,c.test:8"}
    for host in ("127.0.0.2", "[::1]", "web.shop.svc", "192.0.2.1", "x.a.test", "x.b.test", "c.test:8"):
        assert not choose_proxy(f"https://{host}", environment)
    for host in ("192.0.2.200", "xa.test", "b.test", "c.test"):
        assert choose_proxy(f"https://{host}", environment) == "http://proxy:1"


def open_client(tmp_path, cluster, user):
    (tmp_path / "config").write_text(json.dumps({"clusters": [{"cluster": cluster}], "users": [{"user": user}]}))
    return WebhookClient(kubeconfig=load_kubeconfig(tmp_path / "config"))


async def require_new_token(request):
    return web.json_response({}, status=200 if request.headers.get("Authorization") == "Bearer new" else 401)


async def test_the_rejection_of_a_proxy_does_not_show_its_password(serve, tmp_path):
    url, proxy = "https://127.0.0.1:1", (await serve(require_new_token)).replace("//", "//ada:swordfish@")
    client = open_client(tmp_path, {"server": url, "proxy-url": proxy}, {})
    with pytest.raises(CallError, match=r'": Unauthorized$'):
        await client({"url": url}, {}, WAIT_S)
    await client.close()


async def test_a_rejected_token_is_renewed(serve, tmp_path):
    url = await serve(require_new_token, "https")
    (tmp_path / "token").write_text("old")
    client = open_client(tmp_path, {"server": url, "insecure-skip-tls-verify": True}, {"tokenFile": "token"})
    with pytest.raises(CallError, match="provide credentials"):
        await client({"url": url}, {}, WAIT_S)
    (tmp_path / "token").write_text("new")
    assert await client({"url": url}, {}, WAIT_S) == {}
    await client.close()


async def test_the_addresses_of_the_cluster_are_reached_directly(monkeypatch):
    class Objects:
        async def list_cached(self, resource_name):
            return {
                "nodes": [{"status": {"addresses": [{"address": "192.0.2.1"}]}}],
                "services": [{"spec": {"clusterIPs": ["192.0.2.2"]}}],
                "pods": [{"status": {"podIPs": [{"ip": "192.0.2.3"}]}}],
            }[resource_name]

    monkeypatch.setenv("HTTPS_PROXY", "http://proxy")
    monkeypatch.setenv("NO_PROXY", "other.test")
    proxies = [await find_proxy(f"https://192.0.2.{number}", Objects()) for number in (1, 2, 3, 4)]
    assert proxies == ["", "", "", "http://proxy"]
