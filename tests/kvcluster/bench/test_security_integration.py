"""Load tests with mTLS and users, against a real etcd: workloads, token expiry, errors, and the secrecy of the password."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from kvcluster import AsyncCluster, cli, pb
from kvcluster.bench import BenchProgress, LoadError, Model, Plan, Readers, run_on_dask, run_plan
from kvcluster.bench.channels.connections import open_channels
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.cleanup import describe_removal
from kvcluster.bench.ownership import MARK
from kvcluster.bench.permissions import check_permissions
from kvcluster.bench.workloads.unary import PUT
from kvcluster.client import connect, prefix_end, sync
from kvcluster.client.admin import READ, READWRITE, WRITE
from kvcluster.errors import KvClusterError
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, write_pair
from tests.helpers.ports import free_ports
from tests.helpers.processes import etcd_command, run_process
from tests.helpers.waiting import WAIT_S

PASSWORD = "s3cret:Zq7"
SMALL = Plan(
    workload="put", conns=2, clients=2, total=40, put_total=20, streams=2, watch_per_stream=2, key_space_size=10,
    leases=3, warm_up_s=0.0, timeout_s=WAIT_S, user="alice", password=PASSWORD,
)  # fmt: skip


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a CA, the certificates `server` and `client`, and `stranger` from the CA `other`."""
    directory = tmp_path_factory.mktemp("pki")
    ca, other = make_ca("etcd"), make_ca("other")
    pairs = {
        "ca": ca,
        "other": other,
        "server": issue_serving(ca, ["127.0.0.1"]),
        "client": issue_client(ca, "reader"),
        "stranger": issue_client(other, "reader"),
    }
    for name, pair in pairs.items():
        write_pair(directory, name, pair)
    key = load_pem_private_key(pairs["client"].key, None)
    encrypted = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"passphrase"))
    (directory / "encrypted.key").write_bytes(encrypted)
    return directory


def add_users(url: str, **options: Any) -> None:
    """Enables authentication. Under bench/, alice may read and write, and the others what their names say."""
    with sync.connect(url, timeout_s=WAIT_S, **options) as client:
        client.get(b"ready")
        for name, permission in (("root", READWRITE), ("alice", READWRITE), ("reader", READ), ("writer", WRITE)):
            client.user_add(name, PASSWORD)
            client.role_add(name)
            client.role_grant(name, permission, b"bench/", prefix_end(b"bench/"))
            client.user_grant_role(name, name)
        client.auth_enable()


@contextmanager
def run_secure_etcd(data_dir: Path, pki: Path, *flags: str) -> Iterator[Plan]:
    """Runs a real etcd with mTLS and users, and yields a plan for it."""
    url = f"https://127.0.0.1:{free_ports(1)[0]}"
    command, _ = etcd_command(
        data_dir, "--unsafe-no-fsync", "--bcrypt-cost=4", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
        f"--cert-file={pki}/server.crt", f"--key-file={pki}/server.key", f"--trusted-ca-file={pki}/ca.crt",
        "--client-cert-auth", *flags,
    )  # fmt: skip
    plan = replace(
        SMALL, endpoints=[url], ca_file=f"{pki}/ca.crt", cert_file=f"{pki}/client.crt", key_file=f"{pki}/client.key"
    )
    with run_process(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        add_users(url, tls=plan.tls)
        yield plan


@pytest.fixture(scope="module")
def plan(tmp_path_factory: pytest.TempPathFactory, pki: Path) -> Iterator[Plan]:
    with run_secure_etcd(tmp_path_factory.mktemp("etcd"), pki) as plan:
        yield plan


@pytest.mark.parametrize("workload", ["put", "range", "txn", "mixed", "lease", "watch", "watch-latency"])
async def test_workload_runs_with_mtls_and_a_user(plan: Plan, workload: Any):
    result = await run_plan(replace(plan, workload=workload, workers=2))
    assert result.error_messages == {} and result.interrupted is None and result.operations > 0
    assert result.server_version
    assert PASSWORD not in json.dumps(result.to_json()) + repr(result)


async def test_workers_on_dask_use_mtls_and_the_user(plan: Plan):
    from distributed import LocalCluster  # noqa: PLC0415 - slow to load

    options = {"n_workers": 1, "threads_per_worker": 2, "processes": False, "dashboard_address": None}
    async with LocalCluster(host="127.0.0.1", protocol="tcp", asynchronous=True, **options) as cluster:
        result = await run_on_dask(replace(plan, workload="watch", clock="time"), cluster.scheduler_address, print)
    assert result.error_messages == {} and result.interrupted is None and result.operations == 4 * plan.put_total


async def test_a_channel_logs_in_again_and_does_not_load_its_certificates_again(plan: Plan):
    (first,) = await open_channels(plan, 1)
    outcome = asyncio.get_running_loop().create_future()
    context = mock.Mock(plan=replace(plan, ca_file="deleted.crt"))
    with closing(ReconnectingChannel(context, first)) as channel:
        channel.leave("a restart")
        # The user of the certificate may not write, so this needs alice's token.
        request = pb.PutRequest(key=b"bench/reconnected", value=MARK)
        channel.call_unary(PUT, request.SerializeToString(), outcome.set_result)
        assert (await asyncio.wait_for(outcome, WAIT_S)).ok
        assert channel.current is not first


async def test_an_expired_token_is_renewed(tmp_path: Path, pki: Path):
    """A JWT expires even if it is in use. A closed loop and an open loop run at the same time, for longer than its TTL."""
    jwt = f"--auth-token=jwt,sign-method=ES256,priv-key={pki}/other.key,ttl=2s"
    with run_secure_etcd(tmp_path, pki, jwt) as plan:
        plan = replace(plan, total=0, duration_s=3.0)
        results = await asyncio.gather(run_plan(replace(plan, rate=0.0)), run_plan(replace(plan, rate=50.0)))
    for result in results:
        assert result.error_messages == {} and result.interrupted is None and result.operations > 0


async def run_and_revoke_tokens(plan: Plan) -> None:
    """Makes the user's tokens invalid during a run, and checks that the run continues without errors."""
    reports: asyncio.Queue[BenchProgress] = asyncio.Queue()

    async def wait_for_more(operations: int) -> int:
        while (progress := await reports.get()).operations <= operations and not progress.errors:
            pass
        return progress.operations

    endless = replace(plan, total=0, duration_s=WAIT_S, rate=50.0)
    stop = asyncio.Event()
    running = asyncio.ensure_future(run_plan(endless, reports.put_nowait, stop=stop))
    try:
        async with asyncio.timeout(WAIT_S):
            before = await wait_for_more(0)
            async with await connect(plan.endpoints, user="root", password=PASSWORD, tls=plan.tls) as root:
                await root.user_change_password(plan.user, PASSWORD)
            await wait_for_more(await wait_for_more(before))
    finally:
        stop.set()
    result = await running
    assert result.error_messages == {} and result.interrupted == "stopped by the user"


@pytest.mark.parametrize("workload", ["put", "watch"])
async def test_a_revoked_token_is_renewed(plan: Plan, workload: Any):
    await run_and_revoke_tokens(replace(plan, workload=workload))


async def test_keep_alives_continue_on_a_new_stream_with_a_new_token():
    """Unlike etcd 3.5, our server checks the stream's token at each keep-alive."""
    async with AsyncCluster(members=1) as cluster:
        url = await cluster.listen()
        await asyncio.to_thread(add_users, url)
        await run_and_revoke_tokens(replace(SMALL, workload="lease", endpoints=[url]))


async def test_watch_churn_continues_with_a_new_token():
    model = Model(readers=(Readers(request="watch", rate=50),))
    async with AsyncCluster(members=1) as cluster:
        url = await cluster.listen()
        await asyncio.to_thread(add_users, url)
        await run_and_revoke_tokens(replace(SMALL, workload="watch", endpoints=[url], model=model, duration_s=WAIT_S))


async def test_a_user_is_ignored_if_authentication_is_disabled(etcd_url: str):
    await check_permissions(replace(SMALL, endpoints=[etcd_url]))


async def test_the_check_of_permissions_changes_nothing(plan: Plan):
    async with await connect(plan.endpoints, user="root", password=PASSWORD, tls=plan.tls) as root:
        before = (await root.get(b"bench/")).revision
        await check_permissions(replace(plan, workload="mixed"))
        assert (await root.get(b"bench/")).revision == before


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"ca_file": "other.crt"}, "the server's certificate is not signed by a trusted CA"),
        ({"ca_file": ""}, "the server's certificate is not signed by a trusted CA"),
        ({"ca_file": "none.crt"}, "CA file: cannot read none.crt"),
        ({"key_file": "other.key"}, "client certificate: .* do not match"),
        ({"key_file": "encrypted.key"}, "client key: encrypted.key is encrypted"),
        ({"cert_file": "", "key_file": ""}, "it requires a client certificate"),
        ({"cert_file": "stranger.crt", "key_file": "stranger.key"}, "it does not accept the client certificate"),
        ({"password": "wrong"}, "the user name or the password is wrong"),
        ({"prefix": "other/"}, 'the user "alice" may not write keys with the prefix "other/"'),
        ({"user": "writer", "workload": "watch"}, 'the user "writer" may not read keys'),
        ({"user": "", "password": ""}, "the user in the client certificate's Common Name may not write"),
    ],
)
async def test_wrong_setting_is_explained(
    plan: Plan, pki: Path, monkeypatch: pytest.MonkeyPatch, changes: dict[str, Any], message: str
):
    monkeypatch.chdir(pki)
    with pytest.raises(KvClusterError, match=message):
        await check_permissions(replace(plan, **changes))


async def test_wrong_endpoint_is_explained(plan: Plan, etcd_url: str):
    for endpoint, message in (
        (plan.endpoints[0].replace("127.0.0.1", "localhost"), "certificate is not valid for localhost"),
        (plan.endpoints[0].replace("https", "http"), "https://"),
        (etcd_url.replace("http", "https"), "use http://"),
    ):
        with pytest.raises(LoadError, match=message):
            await run_plan(replace(plan, endpoints=[endpoint]))


@pytest.fixture
def etcdctl_variables(plan: Plan, monkeypatch: pytest.MonkeyPatch) -> None:
    """Sets etcdctl's variables. An endpoint without a scheme means https, because there are TLS settings."""
    endpoint = plan.endpoints[0].removeprefix("https://")
    variables = {"ENDPOINTS": endpoint, "CACERT": plan.ca_file, "CERT": plan.cert_file, "KEY": plan.key_file}
    for name, value in variables.items():
        monkeypatch.setenv(f"ETCDCTL_{name}", value)


def test_the_command_that_removes_the_keys_has_the_tls_flags(plan: Plan, capsys: pytest.CaptureFixture[str]):
    advice, _, command = str(describe_removal(replace(plan, prefix="bench/removal/"))).partition(": kvcluster ")
    assert "--user" in advice and PASSWORD not in command
    with pytest.raises(SystemExit) as exit:
        cli.run([*shlex.split(command), f"--user=alice:{PASSWORD}", f"--timeout={WAIT_S}"])
    assert exit.value.code == 0 and "Deleted" in capsys.readouterr().out


def read_descendants(pid: int) -> Iterator[bytes]:
    """Yields the command lines of a process's descendants."""
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        yield Path(f"/proc/{child}/cmdline").read_bytes()
        yield from read_descendants(int(child))


@pytest.mark.skipif(not os.path.exists("/proc/thread-self/children"), reason="/proc does not list children")
@pytest.mark.usefixtures("etcdctl_variables")
def test_the_password_is_in_no_output_and_no_command_line_of_a_child(tmp_path: Path):
    command = [sys.executable, "-m", "kvcluster", "bench", "put", f"--user=alice:{PASSWORD}", "--rate=20"]
    files = ["--duration=600", "--warm-up=0", "--json=r.json", "--csv=r.csv", "--html=r.html"]
    with run_process([*command, *files], cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None and b"0 errors" in process.stderr.readline()
        outputs = list(read_descendants(process.pid))
        assert len(outputs) >= 2
        process.terminate()
        outputs += process.communicate(timeout=WAIT_S)
    outputs += [(tmp_path / name).read_bytes() for name in ("r.json", "r.csv", "r.html")]
    assert PASSWORD.encode() not in b"".join(outputs)


@pytest.mark.usefixtures("etcdctl_variables")
def test_snapshot_save_has_the_same_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    monkeypatch.setenv("ETCDCTL_PASSWORD", PASSWORD)
    for user, code in (("alice", 1), ("root", 0)):
        with pytest.raises(SystemExit) as exit:
            cli.run(["snapshot", "save", str(tmp_path / "backup.db"), "--user", user])
        assert exit.value.code == code and (tmp_path / "backup.db").exists() == (code == 0)
    assert capsys.readouterr().err == "kvcluster: permission denied: a snapshot requires a --user with the root role\n"
