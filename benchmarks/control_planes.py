"""Starts complete control planes, this project's and upstream's, for comparative benchmarks.

    python tools/binaries kube-apiserver kube-controller-manager kube-scheduler     # needs micromamba, conda or pixi

installs the upstream binaries. The environment variable KUBERNETES_BIN names a directory with other ones, such as a newer
release. Their store is the in-memory etcd of the other benchmarks.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from functools import cache
from pathlib import Path

from apiserver.client import Client, HttpTransport, load_kubeconfig
from benchmarks.case import ROOT
from benchmarks.meters import CPU_TIME, Meter
from benchmarks.servers import (
    START_TIMEOUT_S,
    Server,
    etcd_name,
    etcd_server,
    free_port,
    kvcluster_server,
    memory_dir,
    python_with,
    stop,
)
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, make_kubeconfig_key, write_pair

SECURE_FLAGS = ("--tls", "--authorization-mode=Node,RBAC")
"""The flags with which our API server does the same work as the kube-apiserver of `kubernetes`."""
OLDEST_ETCD = (3, 5, 13)
"""With an older etcd, kube-apiserver serves no watch-lists, and reads consistent lists from etcd instead of its cache."""


class ControlPlane:
    """A running control plane.

    Args:
        kubeconfig: An administrator's kubeconfig.
        pids: A function that returns the IDs of its current processes.
        restart_api_server: A function that kills the API server, waits until a new one is ready, and returns its process ID.
            The port in `kubeconfig` may change. None if that is not supported.
        store: HOST:PORT of its store, if that is a process of its own.
    """

    def __init__(
        self,
        kubeconfig: Path,
        pids: Callable[[], Collection[int]],
        restart_api_server: Callable[[], int] | None = None,
        store: str = "",
    ) -> None:
        self.kubeconfig = kubeconfig
        self.pids = pids
        self.restart_api_server = restart_api_server
        self.store = store

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Client]:
        async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(self.kubeconfig))) as client:
            yield client


def processes_of(root: int) -> list[int]:
    """Returns a process and all its descendants."""
    parents = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            parents[int(path.parent.name)] = int(path.read_text().rsplit(")", 1)[1].split()[1])
        except OSError:
            continue
    found = [root]
    for pid in found:
        found += [child for child, parent in parents.items() if parent == pid]
    return found


@contextmanager
def up(nodes: int, *flags: str, packages: Path = ROOT, meter: Meter = CPU_TIME) -> Iterator[ControlPlane]:
    """Runs `apiserver up` from a directory of packages, and yields when all nodes are ready."""
    with tempfile.TemporaryDirectory() as directory:
        kubeconfig = Path(directory) / "kubeconfig"
        command = [*python_with(packages, meter), "-m", "apiserver", "up", "--json", f"--nodes={nodes}"]
        command.append(f"--kubeconfig={kubeconfig}")
        process = subprocess.Popen([*command, *flags], stdout=subprocess.PIPE)
        assert process.stdout is not None
        try:
            if not process.stdout.readline():
                raise RuntimeError(f"{nodes:,} nodes were never ready")
            yield ControlPlane(kubeconfig, lambda: processes_of(process.pid))
        finally:
            process.terminate()
            process.communicate()


def start_api_server(packages: Path | None, meter: Meter = CPU_TIME) -> AbstractContextManager[ControlPlane]:
    """Runs only an API server and its store: ours from a directory of packages, or kube-apiserver and etcd for None.

    The CA for client certificates is beside the kubeconfig, in ca.crt and ca.key.
    """
    if packages is None:
        return kubernetes("--feature-gates=WatchList=true", only_api=True)
    return serve(*SECURE_FLAGS, packages=packages, meter=meter)


@contextmanager
def serve(*flags: str, packages: Path, meter: Meter = CPU_TIME) -> Iterator[ControlPlane]:
    """Runs only our API server and its store, as two processes that import the directory `packages`."""
    with kvcluster_server(packages=packages, meter=meter) as store, tempfile.TemporaryDirectory() as directory:
        kubeconfig = Path(directory) / "kubeconfig"
        command = [*python_with(packages, meter), "-m", "apiserver", "serve", *flags]
        command += [f"--etcd-servers=http://{store.endpoint}", "--port=0", f"--admin-kubeconfig={kubeconfig}"]
        if "--tls" in flags:
            command.append(f"--cert-dir={directory}")
        processes: list[subprocess.Popen[bytes]] = []

        def start() -> int:
            process = subprocess.Popen(command, stdout=subprocess.PIPE)
            processes.append(process)
            assert process.stdout is not None
            if not process.stdout.readline():
                raise RuntimeError("the API server did not start")
            return process.pid

        def restart() -> int:
            processes[-1].kill()
            processes[-1].wait()
            return start()

        try:
            start()
            yield ControlPlane(kubeconfig, lambda: [*store.pids, processes[-1].pid], restart, store.endpoint)
        finally:
            stop(processes)
            for process in processes:
                process.communicate()  # closes the pipe


@contextmanager
def kubernetes(
    *api_flags: str,
    only_api: bool = False,
    controllers: bool = True,
    controller_flags: Collection[str] = (),
    start_store: Callable[[], AbstractContextManager[Server]] = etcd_server,
) -> Iterator[ControlPlane]:
    """Runs kube-apiserver, kube-controller-manager and kube-scheduler, without nodes.

    Args:
        api_flags: More flags for kube-apiserver.
        only_api: Whether to run only kube-apiserver.
        controllers: Whether to run kube-controller-manager.
        controller_flags: More flags for kube-controller-manager.
        start_store: The function that runs its store.
    """
    port = free_port()
    with start_store() as store, memory_dir() as directory:
        _write_files(directory, f"https://127.0.0.1:{port}")
        flags = {
            "kube-apiserver": f"""
                --etcd-servers=http://{store.endpoint} --bind-address=127.0.0.1 --secure-port={port} --cert-dir={directory}
                --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt
                --authorization-mode=Node,RBAC --service-account-issuer=https://kubernetes.default.svc
                --service-account-key-file=server.crt --service-account-signing-key-file=server.key
                --service-cluster-ip-range=10.96.0.0/16 --feature-gates=WatchList=false --advertise-address=192.0.2.1
                --max-requests-inflight=2000 --max-mutating-requests-inflight=1000 {" ".join(api_flags)}
            """,  # WatchList needs a newer etcd. Without --advertise-address, kube-apiserver needs a default route.
            "kube-controller-manager": f"""
                --kubeconfig=kubeconfig --bind-address=127.0.0.1 --secure-port={free_port()} --cert-dir={directory}
                --leader-elect=false --service-account-private-key-file=server.key --root-ca-file=ca.crt
                --kube-api-qps=3000 --kube-api-burst=5000 {" ".join(controller_flags)}
            """,
            "kube-scheduler": f"""
                --kubeconfig=kubeconfig --bind-address=127.0.0.1 --secure-port={free_port()} --cert-dir={directory}
                --leader-elect=false --kube-api-qps=3000 --kube-api-burst=5000
            """,
        }
        if not controllers:
            del flags["kube-controller-manager"]
        processes: dict[str, subprocess.Popen[bytes]] = {}

        def start(name: str) -> int:
            with (directory / f"{name}.log").open("wb") as log:
                command = [find_binary(name), *flags[name].split()]
                processes[name] = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)
            _wait_for("--raw=/readyz", directory, processes.values())  # kube-controller-manager would wait only 10 s
            return processes[name].pid

        def restart() -> int:
            processes["kube-apiserver"].kill()
            processes["kube-apiserver"].wait()
            return start("kube-apiserver")

        def list_pids() -> list[int]:
            return [*store.pids, *(process.pid for process in processes.values())]

        try:
            for name in ["kube-apiserver"] if only_api else flags:
                start(name)
            if controllers and not only_api:  # pods need the default ServiceAccount, which a controller creates
                _wait_for("serviceaccount/default", directory, processes.values())
            yield ControlPlane(directory / "kubeconfig", list_pids, restart, store.endpoint)
        finally:
            stop(list(processes.values()))


@contextmanager
def kubernetes_with(nodes: int) -> Iterator[ControlPlane]:
    """Runs `kubernetes` with our simulated nodes. It yields before the nodes have registered."""
    with kubernetes() as plane:
        command = [*python_with(ROOT), "-m", "apiserver", "nodes", f"--kubeconfig={plane.kubeconfig}"]
        process = subprocess.Popen([*command, f"--count={nodes}", "--first=0"], stdout=subprocess.DEVNULL)
        try:
            yield ControlPlane(plane.kubeconfig, lambda: [process.pid, *plane.pids()])
        finally:
            stop([process])


@cache
def kubernetes_name() -> str:
    """Returns the versions of Kubernetes and its store. Raises RuntimeError if one is missing, or etcd is too old."""
    etcd = etcd_name()
    if tuple(int(number) for number in re.findall(r"\d+", etcd)) < OLDEST_ETCD:
        oldest = ".".join(map(str, OLDEST_ETCD))
        raise RuntimeError(f"{etcd} would slow kube-apiserver down: set ETCD to a binary of version {oldest} or newer")
    return f"Kubernetes {kubernetes_version()} on {etcd}"


def kubernetes_version() -> str:
    """Returns the version of kube-apiserver, such as "1.34.3". Raises RuntimeError if it is missing."""
    output = subprocess.check_output([find_binary("kube-apiserver"), "--version"], text=True)
    return output.split()[-1].removeprefix("v")


def find_binary(binary: str) -> str:
    """Returns the path of a binary of Kubernetes. Raises RuntimeError.

    If $KUBERNETES_BIN is set, a server must be in that directory, so that no run mixes two releases. Otherwise, and for
    kubectl, the binary is in this virtual environment or on the PATH.
    """
    directory = os.environ.get("KUBERNETES_BIN")
    if directory and binary != "kubectl":
        found = shutil.which(binary, path=Path(directory).absolute())
        if found is None:
            raise RuntimeError(f"{binary} is missing in {directory}, which KUBERNETES_BIN names")
        return found
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}"
    found = shutil.which(binary, path=path)
    if found is None:
        raise RuntimeError(f"{binary} is missing: {sys.executable} tools/binaries {binary}")
    return found


def _write_files(directory: Path, url: str) -> None:
    """Writes the certificates and keys, and the kubeconfig of an administrator."""
    authority = make_ca()
    write_pair(directory, "ca", authority)
    write_pair(directory, "server", issue_serving(authority, ["127.0.0.1"]))
    # The same kind of key as in kvcluster's kubeconfig, so that a TLS handshake costs the client the same on both sides.
    write_pair(directory, "admin", issue_client(authority, "admin", ["system:masters"], key=make_kubeconfig_key()))
    user = {"client-certificate": str(directory / "admin.crt"), "client-key": str(directory / "admin.key")}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "bench",
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "admin"}}],
        "clusters": [{"name": "bench", "cluster": {"server": url, "certificate-authority": str(directory / "ca.crt")}}],
        "users": [{"name": "admin", "user": user}],
    }
    (directory / "kubeconfig").write_text(json.dumps(kubeconfig))


def _wait_for(what: str, directory: Path, processes: Collection[subprocess.Popen[bytes]]) -> None:
    """Waits until `kubectl get` succeeds with the argument `what`."""
    command = [find_binary("kubectl"), f"--kubeconfig={directory / 'kubeconfig'}", "get", what]
    deadline = time.monotonic() + START_TIMEOUT_S
    while subprocess.run(command, capture_output=True).returncode:
        if time.monotonic() > deadline or any(process.poll() is not None for process in processes):
            logs = [path.read_text()[-1000:] for path in directory.glob("*.log")]
            raise RuntimeError("Kubernetes' control plane did not start:\n" + "\n".join(logs))
        time.sleep(0.2)
