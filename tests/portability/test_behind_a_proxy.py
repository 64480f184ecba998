"""With HTTP_PROXY and HTTPS_PROXY, clients reach a local cluster directly."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from urllib.request import build_opener

import pytest

from apiserver import LocalCluster
from kvcluster.support.sockets.proxies import build_no_proxy, bypassing_proxy
from tests.helpers.waiting import WAIT_S

PROXY = {"http_proxy": "http://127.0.0.1:9", "https_proxy": "http://127.0.0.1:9"}


@pytest.fixture(autouse=True)
def dead_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in PROXY.items():
        monkeypatch.setenv(name, value)
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.setenv("NO_PROXY", ".corp")


def check_reachable(url: str) -> None:
    with build_opener().open(f"{url}/version", timeout=WAIT_S) as response:
        assert response.status == 200


@pytest.mark.parametrize(
    ("before", "lower", "upper"),
    [
        ({}, "host", "host"),
        ({"no_proxy": "a"}, "a,host", "a,host"),
        ({"NO_PROXY": "a", "no_proxy": ""}, "a,host", "a,host"),
        ({"no_proxy": "a, host", "NO_PROXY": "host2"}, "a, host", "host2,host"),
        ({"NO_PROXY": "*"}, "*", "*"),
    ],
)
def test_the_entries_of_the_user_stay(before: dict[str, str], lower: str, upper: str):
    urls = ["http://host:1", "https://host:2", "unix:///socket", ""]
    assert build_no_proxy(PROXY | before, urls) == {"no_proxy": lower, "NO_PROXY": upper}


def test_blocks_may_end_in_any_order():
    before = dict(os.environ)
    hosts = ["a", "a", "b"]
    for order in itertools.permutations(range(len(hosts))):
        blocks = {index: ExitStack() for index in range(len(hosts))}
        for index, block in blocks.items():
            block.enter_context(bypassing_proxy([f"http://{hosts[index]}"]))
        for ending in order:
            blocks.pop(ending).close()
            assert set(os.environ["NO_PROXY"].split(",")) == {".corp", *(hosts[index] for index in blocks)}
        assert os.environ == before


@pytest.mark.parametrize("fixture", ["kube", "etcd"])
def test_the_cluster_of_a_fixture_is_reachable(request: pytest.FixtureRequest, fixture: str):
    check_reachable(request.getfixturevalue(fixture).url)


@pytest.mark.parametrize("fixture", ["kube", "etcd"])
def test_without_a_proxy_a_fixture_leaves_no_proxy_alone(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, fixture: str
):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    request.getfixturevalue(fixture)
    assert "no_proxy" not in os.environ
    assert "NO_PROXY" not in os.environ


def test_the_cluster_is_reachable_inside_env():
    with LocalCluster(nodes=0) as kube:
        with kube.env():
            check_reachable(kube.url)
        assert "no_proxy" not in os.environ


@pytest.mark.integration
def test_an_operator_reaches_the_cluster():
    script = 'test "$no_proxy" = .corp,127.0.0.1 && exec kubectl get configmaps --watch'
    with LocalCluster(nodes=0) as kube, kube.run_operator(["sh", "-c", script]):
        pass


@pytest.mark.integration
@pytest.mark.parametrize("package", ["apiserver", "kvcluster"])
def test_the_command_of_run_gets_both_spellings(package: str, tmp_path: Path):
    command = [sys.executable, "-m", package, "run", "--", "sh", "-c", "echo $no_proxy $NO_PROXY"]
    assert subprocess.check_output(command, cwd=tmp_path, text=True, timeout=WAIT_S).split() == [".corp,127.0.0.1"] * 2
