"""Starts an etcd and a kube-apiserver as envtest does: with its flags, certificates, calls of --help and health checks.

Upstream: controller-runtime's pkg/internal/testing/controlplane.
"""

from __future__ import annotations

import http.client
import re
import ssl
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, write_pair

HOST = "127.0.0.1"
POLL_S = 0.1
TIMEOUT_S = 200.0


class Environment:
    """The processes of one envtest environment. Leaving the `with` block stops them.

    Args:
        binaries: The paths of "etcd" and "kube-apiserver".
        directory: An empty directory for the certificates and the data.
        ports: Three free ports.

    Attributes:
        processes: The running processes by name.
    """

    def __init__(self, binaries: Mapping[str, str], directory: Path, ports: Sequence[int]) -> None:
        self._binaries = binaries
        self._store_port, self._peer_port, self._port = ports
        self.store_url, self.url = f"http://{HOST}:{self._store_port}", f"https://{HOST}:{self._port}"
        self.cert_dir, self.data_dir = directory / "k8s_test_framework_1", directory / "k8s_test_framework_2"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.cert_dir.mkdir()
        self.data_dir.mkdir()
        # envtest has one CA for the server, one for clients, and a third whose key signs service account tokens.
        serving_ca, client_ca = make_ca("serving"), make_ca("clients")
        write_pair(self.cert_dir, "apiserver", issue_serving(serving_ca, ["localhost", HOST]))
        write_pair(self.cert_dir, "sa-signer", make_ca("tokens"))
        (self.cert_dir / "client-cert-auth-ca.crt").write_bytes(client_ca.certificate)
        write_pair(directory, "admin", issue_client(client_ca, "admin", ["system:masters"]))
        self.admin_tls = ssl.create_default_context(cadata=serving_ca.certificate.decode())
        self.admin_tls.load_cert_chain(directory / "admin.crt", directory / "admin.key")
        self._anonymous_tls = ssl.create_default_context(cadata=serving_ca.certificate.decode())

    def __enter__(self) -> Environment:
        return self

    def __exit__(self, *_: object) -> None:
        for name in reversed(list(self.processes)):
            self.stop(name)

    def start_etcd(self, *flags: str) -> None:
        """Starts etcd with envtest's flags and `flags`, and waits until it is healthy."""
        defaults = [
            f"--advertise-client-urls={self.store_url}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self.store_url}",
            f"--listen-peer-urls=http://{HOST}:{self._peer_port}",
            *(["--unsafe-no-fsync=true"] if self._has_flag("etcd", "unsafe-no-fsync") else []),
        ]
        self._start("etcd", [*defaults, *flags], lambda: http.client.HTTPConnection(HOST, self._store_port), "/health")

    def start_api_server(self, *flags: str) -> None:
        """Starts kube-apiserver with envtest's flags and `flags`, and waits until it is healthy."""
        defaults = [
            "--allow-privileged=true",
            "--authorization-mode=RBAC",
            f"--bind-address={HOST}",
            f"--cert-dir={self.cert_dir}",
            f"--client-ca-file={self.cert_dir}/client-cert-auth-ca.crt",
            "--disable-admission-plugins=ServiceAccount",
            f"--etcd-servers={self.store_url}",
            f"--secure-port={self._port}",
            f"--service-account-issuer={self.url}/",
            f"--service-account-key-file={self.cert_dir}/sa-signer.crt",
            f"--service-account-signing-key-file={self.cert_dir}/sa-signer.key",
            "--service-cluster-ip-range=10.0.0.0/24",
            *(["--insecure-port=0"] if self._has_flag("kube-apiserver", "insecure-port") else []),
        ]
        self._start("kube-apiserver", [*defaults, *flags], lambda: self.connect(is_admin=False), "/healthz")

    def connect(self, *, is_admin: bool = True) -> http.client.HTTPSConnection:
        """Returns a connection to the API server, as an administrator or as an anonymous user."""
        tls = self.admin_tls if is_admin else self._anonymous_tls
        return http.client.HTTPSConnection(HOST, self._port, context=tls, timeout=TIMEOUT_S)

    def stop(self, name: str) -> int:
        """Stops a process with SIGTERM, and returns its exit code."""
        process = self.processes.pop(name)
        process.terminate()
        return process.wait()

    def _has_flag(self, name: str, flag: str) -> bool:
        run = subprocess.run([self._binaries[name], "--help"], capture_output=True, text=True, check=True)
        return re.search(rf"(?m)^\s*--{flag}\b", run.stdout + run.stderr) is not None

    def _start(
        self, name: str, flags: Sequence[str], connect: Callable[[], http.client.HTTPConnection], path: str
    ) -> None:
        log = self.cert_dir.with_name(f"{name}.log")
        with log.open("wb") as output:
            process = subprocess.Popen([self._binaries[name], *flags], stdout=output, stderr=output)
        self.processes[name] = process
        deadline = time.monotonic() + TIMEOUT_S
        while process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError), closing(connect()) as connection:
                connection.request("GET", path)
                if connection.getresponse().status == 200:
                    return
            time.sleep(POLL_S)
        raise RuntimeError(f"{name} did not start:\n{log.read_text()[-2000:]}")
