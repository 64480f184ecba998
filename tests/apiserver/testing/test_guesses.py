"""A wrong guess of a new user gets an error that says what to write."""

from __future__ import annotations

import re
import traceback
import warnings
from datetime import timedelta
from types import SimpleNamespace

import pytest

from apiserver import AssumedOutcomeWarning, LocalCluster
from apiserver.testing.guesses import CLUSTER_GUESSES, NODE_GUESSES, PODS_GUESSES
from kvcluster import Cluster
from kvcluster.client.sync import connect
from kvcluster.cluster.in_process.guesses import GUESSES
from kvcluster.harness.faults.checks import find_checks, judge_test
from tests.helpers.builders import job


@pytest.fixture(scope="module")
def clusters():
    with LocalCluster(nodes=1, time="manual") as kube, Cluster() as etcd:
        yield {"kube": kube, "etcd": etcd}


@pytest.mark.parametrize(
    ("guess", "advice"),
    [
        ('kube.get("deployment", "web")', 'as one argument: "deployment/web"'),
        ('kube.get("deployment", name="web")', 'as one argument: "deployment/web"'),
        ('kube.wait("deployment", "web", "Available")', 'as one argument: "deployment/web"'),
        ('kube.scale("deployment", "web", 3)', 'as one argument: "deployment/web"'),
        ('kube.get("deployment/web", "shop")', "need their names: namespace"),
        ('kube.expire_watches("configmaps")', "resource"),
        ('kube.fail("update", "deployments")', "need their names: verb=, resource="),
        ("kube.exists", "returns None for a missing object"),
        ("kube.aio.exists", "returns None for a missing object"),
        ("kube.now", "did you mean 'now_s'?"),
        ("kube.wait_for", "did you mean 'wait'?"),
        ("kube.frobnicate", "it has add_node, advance"),
        ("kube.pods.fail()", "write pods(…).fail(…)"),
        ("kube.pods().delete()", "kube.delete("),
        ('kube.node("node-0").kill()', "`fail()` stops the node"),
        ("etcd.client", "connect(etcd.url)"),
        ("etcd.endpoints", "`urls`"),
        ("etcd.leader.kill()", 'write member("leader").kill(…)'),
        ("etcd.member(0).crash()", "kill"),
        ("kube.pod", 'pods(name="web")'),
        ("kube.pods().crash()", "did you mean 'crash_loop'?"),
        ('kube.fail("create", "pods", status=500)', "need their names: verb=, resource="),
        ('kube.list("pods", labels={"app": "web"})', 'label_selector="app=web"'),
        ('kube.list("pods", label_selector={"app": "web"})', 'label_selector="app=web"'),
        ('kube.wait("deployment/web", until={"replicas": 1})', "until=lambda"),
        ("kube.create_namespace", '"kind": "Namespace"'),
        ("kube.run_operater", "did you mean 'run_operator'?"),
        ("etcd.lock", "which takes bytes"),
        ("kube.kill_node", 'such as `node("node-0").fail()`'),
        ("etcd.kill_leader", 'member("leader")'),
        ("etcd.watch_prefix", "connect(etcd.url)"),
        ('etcd.snapshot("backup.db")', "it takes none"),
        ("etcd.save_snapshot", "kvcluster snapshot save"),
    ],
)
def test_a_wrong_guess_is_told_what_to_write(clusters, guess: str, advice: str):
    with pytest.raises((AttributeError, TypeError), match=re.escape(advice)):
        eval(guess, dict(clusters))


def test_the_advice_for_a_lease_and_for_a_watch_works(clusters):
    etcd = clusters["etcd"]

    def read_advice(name: str) -> str:
        with pytest.raises(AttributeError) as raised:
            getattr(etcd, name)
        [message] = traceback.format_exception_only(raised.value)
        assert "Did you mean" not in message
        return re.findall("`(.*?)`", message)[-1]

    with connect(etcd.url) as client, client.watch(b"key") as watcher:
        eval(read_advice("lease"), {"client": client})
        version = eval(read_advice("watch"), {"client": SimpleNamespace(watch=lambda _: watcher)})
    assert version.value == b"value" and version.lease


def test_no_guess_is_an_alias(clusters):
    kube, etcd = clusters.values()
    tables = (kube, CLUSTER_GUESSES), (kube.pods(), PODS_GUESSES), (kube.node("node-0"), NODE_GUESSES), (etcd, GUESSES)
    assert [name for owner, table in tables for names in table for name in names.split() if hasattr(owner, name)] == []


def test_the_error_of_a_property_is_not_taken_for_a_guess():
    class Mine(Cluster):
        @property
        def size(self):
            return self.status.nothing

    with pytest.raises(AttributeError, match=r"no attribute 'nothing'$"):
        _ = Mine().size


@pytest.mark.parametrize("name", ["kube", "etcd"])
def test_the_clock_advances_by_a_timedelta(clusters, name: str):
    cluster = clusters[name]
    before_s = cluster.now_s()
    cluster.advance(timedelta(minutes=1), minutes=1)
    assert cluster.now_s() - before_s >= 120


def test_the_warning_about_a_job_names_the_test_and_the_rule_run():
    with LocalCluster(nodes=1, time="manual") as kube, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        kube.apply(job())
        kube.wait("job/work", "Complete")
        judge_test([find_checks(kube)], [], test_the_warning_about_a_job_names_the_test_and_the_rule_run)
    (warning,) = [each for each in caught if each.category is AssumedOutcomeWarning]
    assert warning.filename == __file__
    assert ".run()" in str(warning.message) and "--runtime" not in str(warning.message)
