"""The error messages in the headings of docs/troubleshooting.md still exist, so that a search for a message finds its section."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
HEADINGS = re.findall(r"^### .*", (ROOT / "docs/troubleshooting.md").read_text(), re.M)
MESSAGES = [message for heading in HEADINGS for message in re.findall(r'"(.+?)"', heading)]

SOURCES = {
    "kvcluster needs Python 3.15 or newer": "Makefile",
    "If orjson could not be installed": "Makefile",
    "kube.env() blocked a connection": "apiserver/testing/client_env/connection_guard.py",
    "the object has been modified": "apiserver/errors.py",
    "its CustomResourceDefinition is not installed": "apiserver/diagnosis/unserved_kinds.py",
    "the server has no resource": "apiserver/client/discovery.py",
    "field not declared in schema": "apiserver/objects/meta/apply/apply_merge.py",
    "matched no request": "kvcluster/harness/faults/rules.py",
    "no deadline of the cluster passes until you call `advance`": "apiserver/testing/local_backend/commands.py",
    "so some code may be in a loop": "kvcluster/virtual_time/virtual_clock.py",
    "was never awaited, so it did nothing": "kvcluster/harness/callers.py",
    "a simulated pod cannot run this command": "apiserver/nodes/simulated/kubelet_api/commands.py",
    "no cluster is running": "kvcluster/cluster/processes/state.py",
    "cannot listen on": "kvcluster/server/listener.py",
    "links between members can only be changed": "kvcluster/cluster/processes/links.py",
    "etcdserver: request timed out": "kvcluster/errors.py",
    "etcdserver: no leader": "kvcluster/errors.py",
    "required revision has been compacted": "kvcluster/errors.py",
    "database space exceeded": "kvcluster/errors.py",
    "etcdserver: request is too large": "kvcluster/errors.py",
    "the generator is saturated": "kvcluster/bench/doubts.py",
    "the host is busy": "kvcluster/bench/doubts.py",
    "plots need matplotlib": "kvcluster/bench/report/plots.py",
}
"""The file that makes each of our own messages. A search of all files would also find a message in a stale comment."""
NOT_IN_A_POD = "Service host/port is not set"
NO_KUBECONFIG = "Invalid kube-config file. No configuration found"


def test_every_quoted_message_is_checked():
    assert sorted(MESSAGES) == sorted([*SOURCES, NOT_IN_A_POD, NO_KUBECONFIG])


@pytest.mark.integration  # it reads files of the load tester, which `make test-core` deletes
def test_our_messages_exist():
    assert [message for message, file in SOURCES.items() if message not in (ROOT / file).read_text()] == []


def test_the_client_library_raises_its_messages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    config = pytest.importorskip("kubernetes.config")
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(config.ConfigException, match=NOT_IN_A_POD):
        config.load_incluster_config()
    with pytest.raises(config.ConfigException, match=NO_KUBECONFIG):
        config.load_kube_config(str(tmp_path / "missing"))
