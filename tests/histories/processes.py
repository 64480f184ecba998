"""A control plane of processes: ours, that of another checkout, or upstream's. Members keep their data on disk."""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from random import Random
from typing import NamedTuple

from apiserver.client import HttpTransport, Transport, load_kubeconfig
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, write_pair
from tests.helpers.ports import free_ports
from tests.histories.faults import POLL_S, ControlPlane, find_leader
from tests.histories.history import Verb
from tests.histories.proxy import Proxy
from tests.histories.run import RECOVERY_S, REPAIR_S
from tests.histories.workload import send

CHECKOUT = Path(__file__).parents[2]
BEAT_S = 0.02
"""It allows 400 requests per second, which is about what two cores can serve."""
UPSTREAM_REPAIR_S = 900.0
"""kube-apiserver looks for leaked node ports every three minutes, and frees a port that it has found four times."""


class Binaries(NamedTuple):
    """The software under test.

    Attributes:
        checkout: The directory from which our processes import their packages.
        etcd: A binary that replaces `kvcluster serve`.
        kubernetes: A directory with kube-apiserver and kube-controller-manager, which replace ours.
    """

    checkout: Path = CHECKOUT
    etcd: Path | None = None
    kubernetes: Path | None = None

    def python(self, *arguments: str) -> list[str]:
        return ["env", f"PYTHONPATH={self.checkout}", sys.executable, "-P", "-m", *arguments]

    def member(self) -> list[str]:
        return self.python("kvcluster", "serve") if self.etcd is None else [str(self.etcd)]


class Process:
    """A component that runs a command. If it has a `transport`, its start waits until that server is ready."""

    def __init__(self, command: Sequence[str], log: Path, transport: Transport | None = None) -> None:
        self._command = command
        self._log = log
        self._transport = transport
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def _spawn(self) -> subprocess.Popen[bytes]:
        with self._log.open("ab") as log:
            return subprocess.Popen(self._command, stdout=log, stderr=log, cwd=self._log.parent)

    async def start(self) -> None:
        self._process = self._spawn()
        while self._transport is not None and (await send(self._transport, Verb.GET, "/readyz"))[0] != 200:
            if self._process.poll() is not None:
                raise RuntimeError(f"{self._log.stem} exited:\n{self._log.read_text()[-2000:]}")
            await asyncio.sleep(POLL_S)

    async def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    async def pause(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)

    async def resume(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)


def _member_command(binaries: Binaries, number: int, client_url: str, peer_urls: Sequence[str]) -> list[str]:
    return [
        *binaries.member(),
        f"--name=m{number}",
        f"--data-dir=m{number}",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_urls[number]}",
        f"--initial-advertise-peer-urls={peer_urls[number]}",
        "--initial-cluster=" + ",".join(f"m{peer}={url}" for peer, url in enumerate(peer_urls)),
    ]


def server_command(binaries: Binaries, port: int, store_urls: Sequence[str]) -> list[str]:
    flags = [
        f"--etcd-servers={','.join(store_urls)}",
        "--etcd-compaction-interval=0",
        "--bind-address=127.0.0.1",
        f"--secure-port={port}",
        "--tls-cert-file=server.crt",
        "--tls-private-key-file=server.key",
        "--client-ca-file=ca.crt",
        "--authorization-mode=RBAC",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--endpoint-reconciler-type=none",
    ]
    if binaries.kubernetes is None:
        return binaries.python("apiserver", "serve", *flags)
    return [
        str(binaries.kubernetes / "kube-apiserver"),
        *flags,
        "--storage-media-type=application/json",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=server.crt",
        "--service-account-signing-key-file=server.key",
        "--advertise-address=192.0.2.1",  # without it, kube-apiserver needs a default route
        "--feature-gates=WatchList=false",  # it needs etcd 3.5.13
    ]


def _controllers_command(binaries: Binaries, kubeconfig: Path) -> list[str]:
    if binaries.kubernetes is None:
        return binaries.python("apiserver", "controllers", f"--kubeconfig={kubeconfig}")
    binary = str(binaries.kubernetes / "kube-controller-manager")
    return [binary, f"--kubeconfig={kubeconfig}", "--secure-port=0", "--leader-elect=false", "--kube-api-qps=200"]


def write_certificates(directory: Path) -> None:
    authority = make_ca()
    write_pair(directory, "ca", authority)
    write_pair(directory, "server", issue_serving(authority, ["127.0.0.1"]))
    write_pair(directory, "admin", issue_client(authority, "admin", ["system:masters"]))


def write_kubeconfig(directory: Path, port: int) -> Path:
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(directory / "ca.crt")}
    user = {"client-certificate": str(directory / "admin.crt"), "client-key": str(directory / "admin.key")}
    kubeconfig = {
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": user}],
    }
    path = directory / f"kubeconfig-{port}"
    path.write_text(json.dumps(kubeconfig))
    return path


@asynccontextmanager
async def run_processes(server_count: int, seed: int, binaries: Binaries) -> AsyncIterator[ControlPlane]:
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        write_certificates(directory)

        async def start(name: str, command: Sequence[str], transport: Transport | None = None) -> Process:
            process = Process(command, directory / f"{name}.log", transport)
            stack.push_async_callback(process.kill)
            await asyncio.wait_for(process.start(), RECOVERY_S)
            return process

        store_urls = [f"http://127.0.0.1:{port}" for port in free_ports(3)]
        peer_urls = [f"http://127.0.0.1:{port}" for port in free_ports(3)]
        members = []
        for number, url in enumerate(store_urls):
            members.append(await start(f"m{number}", _member_command(binaries, number, url, peer_urls)))
        await asyncio.wait_for(find_leader(store_urls), RECOVERY_S)

        servers, transports, proxies, kubeconfigs = [], [], [], []
        for number, port in enumerate(free_ports(server_count)):
            proxy = Proxy(Random(f"{seed}-{number}"))
            stack.push_async_callback(proxy.close)
            kubeconfig = write_kubeconfig(directory, port)
            transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
            stack.push_async_callback(transport.close)
            command = server_command(binaries, port, await proxy.forward(store_urls, number))
            servers.append(await start(f"apiserver-{number}", command, transport))
            transports.append(transport)
            proxies.append(proxy)
            kubeconfigs.append(kubeconfig)

        await start("controllers", _controllers_command(binaries, kubeconfigs[0]))
        is_upstream = binaries.kubernetes is not None
        repair_s = UPSTREAM_REPAIR_S if is_upstream else REPAIR_S
        yield ControlPlane(members, store_urls, servers, transports, proxies, BEAT_S, repair_s, may_leak=is_upstream)
