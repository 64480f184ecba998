"""The output of `kvcluster env` replaces that for an earlier cluster, and keeps the user's own variables."""

from __future__ import annotations

import itertools
import subprocess

import pytest

from kvcluster.cli.exports import format_exports
from kvcluster.cluster import MemberProcess
from kvcluster.cluster.status.members import etcdctl_environment
from tests.helpers.waiting import WAIT_S


def build_variables(url: str, flags: dict[str, str]) -> dict[str, str]:
    return etcdctl_environment([MemberProcess("m0", 0, "", url, "", "", flags)])


CLUSTERS = {
    "plain": build_variables("http://127.0.0.1:1", {}),
    "unverified": build_variables("https://127.0.0.1:2", {}),
    "mutual": build_variables(
        "https://127.0.0.1:3", {"trusted-ca-file": "/a b/c&a's.pem", "cert-file": "/c+%41.pem", "key-file": "/k=.pem"}
    ),
}


def evaluate(cluster: str, environment: dict[str, str]) -> dict[str, str]:
    """Returns the variables of etcdctl and kvcluster in a shell, after `eval "$(kvcluster env)"`."""
    script = f"{format_exports(CLUSTERS[cluster], environment)}\n/usr/bin/env"
    output = subprocess.check_output(["/bin/sh", "-ec", script], env=environment, text=True, timeout=WAIT_S)
    return dict(line.split("=", 1) for line in output.splitlines() if line.startswith(("ETCDCTL_", "KVCLUSTER_")))


@pytest.mark.parametrize(("earlier", "later"), list(itertools.product(CLUSTERS, repeat=2)))
def test_nothing_is_left_of_an_earlier_cluster(earlier: str, later: str):
    assert evaluate(later, evaluate(earlier, {})) == evaluate(later, {})
    assert evaluate("plain", evaluate(later, evaluate(earlier, {}))) == CLUSTERS["plain"]


@pytest.mark.parametrize(
    "own", [{"ETCDCTL_USER": "root"}, {"ETCDCTL_CACERT": "/own.pem"}, {"ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "true"}]
)
def test_a_variable_that_the_user_has_set_is_kept(own: dict[str, str]):
    assert evaluate("plain", evaluate("unverified", own)) == CLUSTERS["plain"] | own


def test_a_variable_that_the_user_has_changed_is_kept():
    own = {"ETCDCTL_CACERT": "/own.pem"}
    assert evaluate("plain", evaluate("mutual", {}) | own) == CLUSTERS["plain"] | own
