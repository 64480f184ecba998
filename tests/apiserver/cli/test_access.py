"""Who can use an API server with the default settings: the commands need credentials, and fake clusters their own user."""

import asyncio
import json
import socket
import ssl
import subprocess
import threading
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from apiserver import LocalCluster
from apiserver.cli.serve.flags import parse_flags
from apiserver.envtest import placeholder
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.cli.processes import spawn
from tests.helpers.api_requests import get_json
from tests.helpers.other_user import disown_clients
from tests.helpers.waiting import WAIT_S

SECRETS = "/api/v1/secrets"


def get_anonymously(url: str, path: str, **headers: str) -> tuple[int, str]:
    address = urlsplit(url).netloc
    if url.startswith("https:"):
        connection = HTTPSConnection(address, timeout=WAIT_S, context=ssl._create_unverified_context())
    else:
        connection = HTTPConnection(address, timeout=WAIT_S)
    with closing(connection):
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_a_fake_cluster_rejects_another_user_at_all_its_ports(monkeypatch):
    disown_clients(monkeypatch)
    with LocalCluster(nodes=0, store_port=0) as kube:
        status, body = get_anonymously(kube.url, SECRETS)
        assert (status, json.loads(body)["reason"]) == (403, "Forbidden") and "insecure=True" in body
        assert get_anonymously(kube.store_url, "/health")[0] == 403


@pytest.mark.integration
async def test_kubectl_of_another_user_is_told_why_at_the_port_for_operators(monkeypatch):
    disown_clients(monkeypatch)
    async with LocalBackend(nodes=0) as cluster:
        url, _ = await cluster.api_server.listener.open_tls()
        command = ["kubectl", f"--server={url}", "--insecure-skip-tls-verify", "--token=any", "get", "--raw", SECRETS]
        result = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=WAIT_S)
    assert "(Forbidden)" in result.stderr and "belongs to another user" in result.stderr


def test_insecure_admits_other_users_but_no_websites(monkeypatch):
    disown_clients(monkeypatch)
    with LocalCluster(nodes=0, store_port=0, insecure=True) as kube:
        assert get_anonymously(kube.url, SECRETS)[0] == get_anonymously(kube.store_url, "/health")[0] == 200
        assert get_anonymously(kube.url, SECRETS, Origin="https://example.com")[0] == 403


def test_with_credentials_another_user_needs_only_those(monkeypatch):
    disown_clients(monkeypatch)
    with LocalCluster(nodes=0, tls=True) as kube:
        assert get_json(kube.kubeconfig_path, SECRETS)["items"] == []
        for path in ("/readyz", "/livez", "/healthz", "/version"):
            assert get_anonymously(kube.url, path)[0] == 200
        for path in (SECRETS, "/metrics", "/version/../api/v1/secrets"):
            assert get_anonymously(kube.url, path)[0] == 403


def test_the_etcd_of_envtest_rejects_another_user(monkeypatch, tmp_path: Path):
    disown_clients(monkeypatch)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        arguments = str(tmp_path), [placeholder.OWNER_FLAG]
        thread = threading.Thread(target=lambda: placeholder._serve(listener.accept()[0], *arguments))
        thread.start()
        assert get_anonymously(f"http://127.0.0.1:{listener.getsockname()[1]}", "/health")[0] == 403
        thread.join()


@pytest.mark.parametrize(
    ("flags", "has_tls", "writes_kubeconfig"),
    [
        ("", True, True),
        ("--authorization-mode=RBAC --cert-dir=certs", True, True),
        ("--admin-kubeconfig=admin", True, False),
        ("--token-auth-file=tokens", True, False),
        ("--client-ca-file=ca.crt", True, False),
        ("--insecure", False, False),
        ("--insecure --authorization-mode=RBAC", True, True),
    ],
)
def test_the_flags_of_serve_decide_about_tls_and_the_kubeconfig(flags: str, has_tls: bool, writes_kubeconfig: bool):
    options, _ = parse_flags(flags.split())
    assert (options.config.access.serves_tls, options.needs_default_kubeconfig) == (has_tls, writes_kubeconfig)


@pytest.mark.integration
@pytest.mark.parametrize("can_write", [True, False])
def test_serve_writes_a_kubeconfig_and_prints_its_path(etcd, tmp_path: Path, can_write: bool):
    if not can_write:
        (tmp_path / ".kvcluster").touch()
    with spawn(tmp_path, "serve", f"--etcd-servers={etcd.url}", "--port=0") as process:
        url = process.stdout.readline().removeprefix("serving on ").strip()
        kubeconfig = Path(process.stdout.readline().removeprefix("kubeconfig: ").strip())
        assert (kubeconfig == tmp_path / ".kvcluster/kubeconfig") == can_write
        assert get_json(kubeconfig, SECRETS)["items"] == []
        assert get_anonymously(url, SECRETS)[0] == 401
        process.terminate()
        assert process.wait() == 0
    assert not kubeconfig.exists()


@pytest.mark.integration
@pytest.mark.parametrize(("flags", "status"), [((), 403), (("--processes",), 403), (("--insecure",), 200)])
def test_up_needs_credentials_but_its_store_port_stays_plain(tmp_path: Path, flags: tuple[str, ...], status: int):
    with spawn(tmp_path, "up", "--json", "--nodes=0", "--controllers=", "--store-port=0", *flags) as process:
        found = json.loads(process.stdout.readline())
        assert get_anonymously(found["url"], SECRETS)[0] == status
        assert found["store_tls"] is None and get_anonymously(found["store_urls"][0], "/health")[0] == 200
        process.terminate()
        assert process.wait() == 0
