"""A machine with Kubernetes' own kubelet joins a cluster, and everything that kubectl does with pods works there."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from apiserver.real_nodes.runtimes.requirements import missing_packages
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.helpers.guides import DOCS
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.third_party

ADDRESS = "10.211.0.2"
PAGE = (DOCS / "kubeadm.md").read_text()
"""The tests start the cluster with the command on this page."""
WEB = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  containers:
  - name: web
    image: web:1
    volumeMounts: [{name: data, mountPath: /data}]
    readinessProbe: {httpGet: {port: 80}, periodSeconds: 1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""


def find_obstacle() -> str:
    """Why the host cannot run the tests; "" if it can."""
    if os.getuid() != 0:
        return "they need root"
    if missing := missing_packages("cri"):
        return f"Debian packages are not installed: {' '.join(missing)}"
    if ":memory:" not in Path("/proc/self/cgroup").read_text():
        return "a kubelet in a machine of its own needs control groups v1"
    binaries = [name for name in ("kubeadm", "kubelet", "kube-proxy") if shutil.which(name) is None]
    return f"{' '.join(binaries)}: not installed (python tools/binaries kubeadm kubelet kube-proxy)" if binaries else ""


class Machine:
    """The machine n1, in which the cluster runs, too."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.kubeconfig = directory / "kubeconfig"
        self.children: list[subprocess.Popen] = []

    def start(self, *command: str | Path, log: str) -> subprocess.Popen:
        with (self.directory / log).open("wb") as output:
            self.children.append(subprocess.Popen([*command], stdout=output, stderr=output, stdin=subprocess.DEVNULL))
        return self.children[-1]

    def run(self, *command: str, given: str = "") -> str:
        """Runs a command in the machine and returns what it prints. Raises AssertionError if it fails."""
        inside = [self.directory / "in", *command]
        ended = subprocess.run(inside, input=given, capture_output=True, text=True, timeout=WAIT_S)
        assert ended.returncode == 0, f"{' '.join(command)}: {ended.stderr}"
        return ended.stdout

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return self.run("kubectl", f"--kubeconfig={self.kubeconfig}", *arguments, given=given)

    def until(self, path: Path, text: str = "") -> None:
        """Waits until a file exists and contains the text."""
        ends_s = time.monotonic() + WAIT_S
        while not path.exists() or text not in path.read_text(errors="replace"):
            assert self.children[0].poll() is None, (self.directory / "machine.log").read_text()
            assert time.monotonic() < ends_s, f"{path} does not say {text!r}"
            time.sleep(0.1)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    directory = tmp_path_factory.mktemp("machine")
    images = directory / "images"
    images.mkdir()
    write_busybox(images / "pause.tar", "localhost/pause:1", ["sleep", "1000000"])
    write_busybox(images / "box.tar", "docker.io/library/box:1", ["sh"])
    serve = "mkdir -p /www; hostname > /www/index.html; echo ready; exec httpd -f -p 80 -h /www"
    write_busybox(images / "web.tar", "docker.io/library/web:1", ["sh", "-c", serve])
    machine = Machine(directory)
    machine.start("bash", Path(__file__).with_name("machine.sh"), directory, images, log="machine.log")
    try:
        machine.until(directory / "init")
        (line,) = re.findall(r"^apiserver (up .*)$", PAGE, re.M)
        values = {"--detach": "", "192.168.1.10": ADDRESS, '"$KUBECONFIG"': str(machine.kubeconfig)}
        for written, value in values.items():
            line = line.replace(written, value)
        apiserver = Path(sys.executable).with_name("apiserver")
        machine.start(directory / "in", apiserver, *line.split(), log="cluster.log")
        machine.until(directory / "cluster.log", "Ctrl-C stops the cluster")
        join_and_deploy(machine)
        yield machine
    finally:
        for child in reversed(machine.children):
            child.terminate()
            child.wait()


def join_and_deploy(machine: Machine) -> None:
    line = machine.run("kubeadm", "token", "create", f"--kubeconfig={machine.kubeconfig}", "--print-join-command")
    machine.run(*line.split())
    machine.kubectl("wait", "node/n1", "--for=condition=Ready", "--timeout=30s")
    assert machine.kubectl("get", "nodes", "-o=name").split() == ["node/n1", "node/node-0", "node/node-1"]

    machine.kubectl("apply", "-f=-", given=WEB)
    machine.kubectl("wait", "pod/web", "--for=condition=Ready", f"--timeout={WAIT_S}s")


def test_a_machine_joins_and_runs_pods(machine):
    assert machine.kubectl("logs", "web") == "ready\n"
    assert machine.kubectl("exec", "-i", "web", "--", "cat", given="typed") == "typed"
    terminal = f"kubectl --kubeconfig={machine.kubeconfig} exec -it web -- tty"
    assert "/dev/pts/" in machine.run("script", "--quiet", "--command", terminal, "/dev/null")
    (machine.directory / "copied").write_text("copied")
    machine.kubectl("cp", str(machine.directory / "copied"), "web:/data/copied")
    assert machine.kubectl("exec", "web", "--", "cat", "/data/copied") == "copied"
    machine.kubectl("debug", "web", "--image=box:1", "--container=look", "--profile=general", "--", "hostname")
    ended = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=0"
    machine.kubectl("wait", "pod/web", f"--for={ended}", f"--timeout={WAIT_S}s")
    assert machine.kubectl("logs", "web", "-c=look") == "web\n"

    forward = (
        machine.directory / "in",
        "kubectl",
        f"--kubeconfig={machine.kubeconfig}",
        "port-forward",
        "pod/web",
        "8080:80",
    )
    machine.start(*forward, log="forward.log")
    machine.until(machine.directory / "forward.log", "Forwarding from 127.0.0.1")
    assert machine.run("curl", "-s", "http://127.0.0.1:8080/") == "web\n"


def test_services_lead_to_its_pods(machine):
    """With Kubernetes' own kube-proxy."""
    proxy = ("kube-proxy", f"--kubeconfig={machine.kubeconfig}", "--hostname-override=n1", "--conntrack-max-per-core=0")
    machine.start(machine.directory / "in", *proxy, "--proxy-mode=nftables", log="proxy.log")
    address = machine.kubectl("get", "service", "web", "-o=jsonpath={.spec.clusterIP}")
    retry = ("--retry", "100", "--retry-delay", "1", "--retry-all-errors", "--connect-timeout", "1")
    assert machine.run("curl", "-s", *retry, f"http://{address}/") == "web\n"
    assert '"gitVersion"' in machine.run("curl", "-sk", *retry, "https://10.96.0.1/version")
