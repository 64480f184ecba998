"""Command lines of etcd's `benchmark` tool: each one runs, or is rejected with the nearest equivalent."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from kvcluster import cli
from kvcluster.bench import LoadError, Plan
from tests.kvcluster.cli.conftest import RunInvalid

PlanOf = Callable[[str], Plan]

RUNS: dict[str, dict[str, Any]] = {
    # etcd's page on performance
    "--endpoints=a:1 --target-leader --conns=1 --clients=1 put --key-size=8 --sequential-keys --total=10000 --val-size=256":
        {"workload": "put", "endpoints": ["a:1"], "target_leader": True, "key_size": 8, "sequential_keys": True,
         "total": 10_000},
    "--endpoints=a:1,b:1,c:1 --conns=100 --clients=1000 range YOUR_KEY --consistency=s --total=100000":
        {"workload": "range", "endpoints": ["a:1", "b:1", "c:1"], "conns": 100, "clients": 1000, "range_key": "YOUR_KEY",
         "consistency": "s", "total": 100_000},
    # etcd's tools/local-tester
    "--clients=27 --conns=3 put --sequential-keys --key-space-size=100000 --total=100000":
        {"workload": "put", "clients": 27, "conns": 3, "sequential_keys": True, "key_space_size": 100_000, "total": 100_000},
    # etcd's pull requests 3934, 17562 and 18121
    "--clients=1000 range foo bar": {"workload": "range", "clients": 1000, "range_key": "foo", "range_end": "bar"},
    "watch-latency --put-total 10000": {"workload": "watch-latency", "put_total": 10_000},
    "watch-latency --streams 1 --watchers-per-stream 1 --prevkv=true --put-total=10000 --put-rate=400 --key-size=256 "
    "--val-size=262144":
        {"workload": "watch-latency", "streams": 1, "watch_per_stream": 1, "prev_kv": True, "put_total": 10_000, "rate": 400,
         "key_size": 256, "val_size": 262_144},
    # the scripts of users
    "--conns=100 --clients=1000 txn-put --txn-ops=1 --key-size=8 --val-size=256 --key-space-size=100000 --total=20000":
        {"workload": "txn", "mode": "put", "conns": 100, "clients": 1000, "key_size": 8, "key_space_size": 100_000,
         "total": 20_000},
    "--target-leader --conns=10 --clients=10 lease-keepalive --total=10000":
        {"workload": "lease", "target_leader": True, "conns": 10, "clients": 10, "total": 10_000},
    "--target-leader --conns=10 --clients=10 watch": {"workload": "watch", "target_leader": True, "conns": 10, "clients": 10},
    "--cacert ca.pem --cert=c.pem --key k.pem --conns 100 range rangetest --total 100000":
        {"workload": "range", "ca_file": "ca.pem", "cert_file": "c.pem", "key_file": "k.pem", "conns": 100,
         "range_key": "rangetest", "total": 100_000},
    # the other flags, and the syntax of Go's flags
    "--user root:secret --insecure-skip-tls-verify put --rate 5 --prefix p/":
        {"workload": "put", "user": "root", "password": "secret", "insecure_skip_verify": True, "rate": 5, "prefix": "p/"},
    "--endpoints a:1 put --endpoints=b:1": {"workload": "put", "endpoints": ["a:1", "b:1"]},
    "put --sequential-keys --sequential-keys=false --precise=false": {"workload": "put"},
    "--user put:range range --count-only put --rate=0":
        {"workload": "range", "user": "put", "password": "range", "count_only": True, "range_key": "put"},
    "range --keys-only --limit 5 -- -a b":
        {"workload": "range", "keys_only": True, "range_limit": 5, "range_key": "-a", "range_end": "b"},
    "txn-put --txn-ops 8 --rate 10": {"workload": "txn", "mode": "put", "txn_ops": 8, "rate": 10},
    "watch --streams=2 --watch-per-stream=8 --put-rate=5 --put-total 32 --key-size 32":
        {"workload": "watch", "streams": 2, "watch_per_stream": 8, "rate": 5, "put_total": 32, "key_size": 32},
    "watch-latency --total 5 --prevkv": {"workload": "watch-latency", "put_total": 5, "prev_kv": True},
    # our own names
    "watch --watchers 1000 --rate 5": {"workload": "watch", "watch_per_stream": 100, "rate": 5},
    "watch --watchers 3": {"workload": "watch", "streams": 3, "watch_per_stream": 1},
    "watch --watchers 1000 --streams 50": {"workload": "watch", "streams": 50, "watch_per_stream": 20},
    "watch-latency --watchers 6 --watchers-per-stream 2": {"workload": "watch-latency", "streams": 3, "watch_per_stream": 2},
    "kube-watch --endpoints a:1 --watchers 7": {"workload": "kube-watch", "endpoints": ["a:1"], "informers": 7},
}  # fmt: skip
REJECTED = {
    "stm --clients=8 --conns=4 --keys=10 --keys-per-txn=2 --total=1000": "txn --mode cas",
    "stm --isolation=s --txn-wr-percent 50 --stm-locker lock-client --val-size 8 --rate 1": "txn --mode cas",
    "--target-leader mvcc put --total=10000 --value-size 64 --txn --txn-ops 2 --batch-limit 1": "bench put",
    "txn-mixed key --rw-ratio 4 --limit 10 --end-key z": "mixed --read-ratio",
    "watch-get --watchers 100 --streams 1 --events 8": "--scenario old-revision",
    "--precise put": "--json",
    "--sample put": "--csv",
    "put --report-perfdash": "--json",
    "--dial-timeout 5s put": "--timeout",
    "--auto-sync-interval=1m put": "--endpoints",
    "put --compact-index-delta=1000 --compact-interval=120s": "revision. etcd's --compact-interval is not supported",
    "put --check-hashkv": "etcdctl endpoint hashkv",
    "range foo --prefix": "range KEY END",
    "range --prefix /registry/pods/": "range KEY END",
    "range --prefix --total 5": "range KEY END",
    "range foo --prefix=true": "range KEY END",
    "range --stream foo": "range KEY END",
    "range --paginate foo": "--limit",
    "watch --streams=10 --watch-per-stream=100 --watched-key-total=100": "--watched key --watched-keys N",
    "watch --key-space-size 10": "--watched-keys",
    "watch --sequential-keys": "--watched-keys",
    "watch --total 100000": "--put-total",
    "mixed --rw-ratio 4": "--read-ratio",
}


@pytest.fixture
def plan_of(monkeypatch: pytest.MonkeyPatch) -> PlanOf:
    """Returns the plan that a command line starts to run."""
    plans = []

    async def run_plan(plan: Plan, **options: Any) -> None:
        plans.append(plan)
        raise LoadError("no server")

    monkeypatch.setattr("kvcluster.cli.bench.run_plan", run_plan)
    monkeypatch.setattr("kvcluster.cli.bench_sweep.run_plan", run_plan)

    def run(line: str) -> Plan:
        with pytest.raises(SystemExit):
            cli.run(["bench", *shlex.split(line)])
        return plans.pop()

    return run


@pytest.mark.parametrize("line", RUNS)
def test_runs(plan_of: PlanOf, line: str):
    assert plan_of(line) == Plan(**RUNS[line], server_metrics=True)


def test_a_sweep_takes_the_same_command_lines(plan_of: PlanOf):
    expected = Plan(workload="range", range_key="foo", conns=2, rate=7, duration_s=3, warm_up_s=0.5)
    assert plan_of("sweep --conns=2 range foo --rate=7") == expected
    assert plan_of("sweep txn-put --conns=2 --rate=7") == replace(expected, workload="txn", mode="put", range_key="")


@pytest.mark.parametrize("line", REJECTED)
def test_is_rejected_with_the_nearest_equivalent(run_invalid: RunInvalid, line: str):
    (error,) = run_invalid("bench", *shlex.split(line)).splitlines()
    assert "the nearest equivalent is" in error and REJECTED[line] in error


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("range foo --key-space-size 5", "--key-space-size has no effect with KEY"),
        ("range foo --delete", "--delete has no effect with KEY"),
        ("range foo --count-only --keys-only", "exclude each other"),
        ("txn-put --txn-ops 8 --key-space-size 2", "txn_ops must be at most key_space_size"),
        ("watch --watchers 10 --streams 3", "--watchers 10 must be the product"),
        ("put --sequential-keys=maybe", "does not take a value"),
        ("put --total", "requires an argument"),
        ("put foo", "unexpected extra argument"),
    ],
)
def test_invalid_combinations_are_rejected(run_invalid: RunInvalid, line: str, message: str):
    assert message in run_invalid("bench", *shlex.split(line))


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("--clients=10 put --rate=100", "--clients has no effect with --rate"),
        ("lease --val-size=8", "--val-size has no effect"),
        ("txn --key-space-size=5", "--key-space-size has no effect"),
        ("watch --outage=0.1", "--outage has no effect"),
        ("range --prefix=foo", "this run writes its keys under --prefix"),
        ("put --key-size=8", "keys have 9 bytes"),
        ("watch-latency --val-size=8", "values have 24 bytes"),
        ("put --val-size=0", "values have 8 bytes"),
    ],
)
def test_a_flag_that_is_overridden_gets_a_note(plan_of: PlanOf, capsys: Any, line: str, note: str):
    plan_of(line)
    assert f"kvcluster: note: {note}" in capsys.readouterr().err
