"""Callbacks for the logs and exec of simulated containers, used through kubectl and the kubernetes package."""

from __future__ import annotations

import asyncio
import json
import queue
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from types import SimpleNamespace

import kubernetes
import pytest
from kubernetes.stream import stream

from apiserver import LocalCluster
from kvcluster.harness.faults.checks import find_checks
from tests.helpers.processes import kubectl_command, run_process
from tests.helpers.simulation_failures import take_failures
from tests.helpers.waiting import WAIT_S

PODS = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec: {containers: [{name: nginx, image: nginx}, {name: metrics, image: exporter}]}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec: {containers: [{name: mysql, image: mysql}]}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture
def kube(running: LocalCluster) -> LocalCluster:
    running.reset()
    running.apply(PODS)
    running.wait("pod/web", "Ready")
    running.wait("pod/db", "Ready")
    return running


@pytest.fixture
def kubectl(kube: LocalCluster) -> Callable[..., subprocess.CompletedProcess[str]]:
    """Runs kubectl with these arguments."""

    def run(*arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [*kubectl_command(kube.kubeconfig_path), *arguments]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_S)

    return run


@pytest.mark.integration
def test_a_callback_provides_the_log_of_selected_pods(kube, kubectl):
    with kube.pods("app=web").on_logs(lambda pod, container: f"{pod['metadata']['name']}/{container}\nready"):
        assert kubectl("logs", "web", "-c", "nginx").stdout == "web/nginx\nready\n"
        assert kubectl("logs", "web", "-c", "metrics", "--tail=1").stdout == "ready\n"
        assert kubectl("logs", "db").stdout == "mysql started\n", "the pod is not selected"
    assert kubectl("logs", "web", "-c", "nginx").stdout == "web/nginx\nready\n", "the lines are stored"


@pytest.mark.integration
@pytest.mark.parametrize("log", ["one\ntwo", "one\ntwo\n", ["one", "two\n"]], ids=["text", "ended", "lines"])
@pytest.mark.parametrize("options", [(), ("--follow", "--tail=2", "--limit-bytes=8")], ids=["", "follow"])
def test_a_log_can_be_a_string_or_lines(kube, kubectl, log, options):
    kube.pods().on_logs(lambda pod, container: log)
    assert kubectl("logs", "db", *options).stdout == "one\ntwo\n"


@pytest.mark.integration
def test_a_callback_that_returns_at_once_loses_no_lines(kube, monkeypatch):
    class FastThread(threading.Thread):
        def start(self):
            super().start()
            self.join()

    fast_threading = SimpleNamespace(Thread=FastThread, Semaphore=threading.Semaphore)
    monkeypatch.setattr("apiserver.nodes.simulated.containers.callbacks.threading", fast_threading)
    kube.pods().on_logs(lambda pod, container: "hello\n")
    assert "hello" in kube.logs("pod/db")


@pytest.mark.integration
def test_each_line_is_sent_when_the_callback_yields_it(kube):
    lines: queue.Queue[str] = queue.Queue()
    kube.pods().on_logs(lambda pod, container: iter(lines.get, "end"))
    command = [*kubectl_command(kube.kubeconfig_path), "logs", "-f", "db"]
    with run_process(command, stdout=subprocess.PIPE, text=True) as following:
        for line in ("first", "second"):
            lines.put(line)
            assert following.stdout.readline() == f"{line}\n"
        lines.put("end")
        kube.delete("pod/db")
        assert following.stdout.read() == ""


@pytest.mark.integration
def test_the_callback_can_use_the_cluster(kube, kubectl):
    kube.pods().on_logs(lambda pod, container: [node["metadata"]["name"] for node in kube.list("nodes")])
    assert kubectl("logs", "db").stdout == "node-0\n"


@pytest.mark.integration
@pytest.mark.logs_errors("the on_(logs|exec) callback failed", "InvalidResultError")
def test_an_error_in_the_callback_is_shown_to_the_client(kube, kubectl):
    kube.pods(name="db").on_logs(lambda pod, container: pod["nothing"])
    assert "the on_logs callback raised KeyError('nothing')" in kubectl("logs", "db").stderr
    kube.pods(name="db").on_logs(lambda pod, container: [5])
    assert "the log must consist of strings, not 5" in kubectl("logs", "db").stderr
    kube.pods(name="db").on_logs(lambda pod, container: {container: "text"})
    assert "the log must consist of strings, not {" in kubectl("logs", "db").stderr
    with pytest.raises(AssertionError, match="must consist of strings"):
        find_checks(kube).failed_checks.check()  # as the end of the test would
    with pytest.raises(TypeError, match="function 'text': expected a function"):
        kube.pods().on_logs("text")
    assert "KeyError: 'nothing'" in take_failures(kube)


@pytest.mark.integration
@pytest.mark.parametrize(
    "error", [StopIteration(), SystemExit(0), asyncio.CancelledError(), CancelledError()], ids=repr
)
@pytest.mark.logs_errors("the on_(logs|exec) callback failed")
def test_an_error_that_asyncio_treats_specially_is_shown_to_the_client(kube, kubectl, error: BaseException):
    def fail(*_: object) -> str:
        raise error

    kube.pods().on_logs(fail)
    kube.pods().on_exec(fail)
    for result in (kubectl("logs", "db"), kubectl("exec", "db", "--", "ls")):
        assert result.returncode == 1
        assert type(error).__name__ in result.stderr
    assert take_failures(kube).count(f"raised {type(error).__name__}") == 2


@pytest.mark.integration
def test_a_callback_runs_commands(kube, kubectl):
    def run(pod, container, command, stdin):
        return (3, "out\n", "err\n") if command == ["fail"] else f"{container}: {command} {stdin}"

    kube.pods("app=web").on_exec(run)
    assert kubectl("exec", "web", "-c", "metrics", "--", "ls", "-l", "a b").stdout == "metrics: ['ls', '-l', 'a b'] "
    assert kubectl("exec", "-i", "web", "--", "cat", stdin="SELECT 1;").stdout == "nginx: ['cat'] SELECT 1;"
    failed = kubectl("exec", "web", "-c", "nginx", "--", "fail")
    assert (failed.returncode, failed.stdout) == (3, "out\n")
    assert failed.stderr == "err\ncommand terminated with exit code 3\n"


@pytest.mark.integration
def test_large_and_binary_data_pass_unchanged(kube):
    data = bytes(range(256)) * 4096
    kube.pods().on_exec(lambda pod, container, command, stdin: stdin)
    command = [*kubectl_command(kube.kubeconfig_path), "exec", "-i", "db", "--", "cat"]
    assert subprocess.run(command, input=data, capture_output=True, timeout=WAIT_S).stdout == data


def test_a_simple_command_needs_no_callback(kube):
    with kubernetes.client.ApiClient(kubernetes.client.Configuration(host=kube.url)) as client:
        call = kubernetes.client.CoreV1Api(client).connect_get_namespaced_pod_exec
        options = {"stdout": True, "stderr": True, "_preload_content": False}
        running = stream(call, "db", "default", command=["sh", "-c", "hostname; echo oh >&2; exit 7"], **options)
        running.run_forever(timeout=WAIT_S)
        assert (running.read_stdout(), running.read_stderr(), running.returncode) == ("db\n", "oh\n", 7)

        session = stream(call, "db", "default", command=["sh"], stdin=True, **options)
        for line, expected in (("x=1; echo one\n", "one"), ("if true; then\n", None), ("echo $x; fi\n", "1")):
            session.write_stdin(line)
            assert expected is None or session.readline_stdout(timeout=WAIT_S) == expected
        session.write_stdin("./migrate\n")
        session.run_forever(timeout=WAIT_S)
        assert "assume that `./migrate` succeeds; pods really run with `--runtime process`" in session.read_channel(3)
    assert take_failures(kube).count("was rejected") == 1


@pytest.mark.integration
@pytest.mark.logs_errors("must return a string")
def test_a_command_without_a_callback_is_rejected(kube, kubectl):
    error = kubectl("exec", "db", "--", "ls").stderr
    assert "without `kube.pods(…).on_exec(…)`" in error and "--runtime process" in error
    kube.pods().on_exec(lambda *_: None)
    assert (
        "it must return a string or (exit code, stdout, stderr), not None" in kubectl("exec", "db", "--", "ls").stderr
    )
    with pytest.raises(AssertionError, match="it must return a string"):
        find_checks(kube).failed_checks.check()  # as the end of the test would
    assert "exec of `ls`" in take_failures(kube)


ROLE = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: runner}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get]}
- {apiGroups: [""], resources: [pods/exec], verbs: [VERB]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: ann}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: runner}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: ann}]
"""


@pytest.mark.integration
def test_running_commands_requires_permission_to_create_pods_exec(tmp_path):
    with LocalCluster(authorization="RBAC") as kube:
        kube.apply(PODS)
        kube.wait("pod/db", "Ready")
        kube.pods().on_exec(lambda *_: "secret")
        (tmp_path / "ann").write_text(json.dumps(kube.kubeconfig("ann")))
        command = [*kubectl_command(tmp_path / "ann"), "exec", "db", "--", "cat"]
        for verb, output in (("get", ""), ("'*'", "secret")):
            kube.apply(ROLE.replace("VERB", verb))
            ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
            assert ran.stdout == output
            assert ("cannot create resource" in ran.stderr) == (not output), ran.stderr


def test_the_kubernetes_package_runs_commands(kube):
    kube.pods().on_exec(lambda pod, container, command, stdin: (2, f"{command} {stdin}", "oh"))
    with kubernetes.client.ApiClient(kubernetes.client.Configuration(host=kube.url)) as client:
        call = kubernetes.client.CoreV1Api(client).connect_get_namespaced_pod_exec
        options = {"command": ["a", "b"], "stdout": True, "stderr": True}
        assert stream(call, "db", "default", **options) == "['a', 'b'] oh"
        running = stream(call, "db", "default", stdin=True, _preload_content=False, **options)
        running.write_stdin("input")
        running.run_forever(timeout=WAIT_S)
        assert (running.read_stdout(), running.read_stderr(), running.returncode) == ("['a', 'b'] input", "oh", 2)


@pytest.mark.integration
def test_a_cluster_stops_although_a_callback_never_returns():
    with LocalCluster() as kube:
        kube.apply(PODS)
        kube.wait("pod/db", "Ready")
        called: queue.Queue[None] = queue.Queue()
        kube.pods().on_logs(lambda pod, container: called.put(None) or queue.Queue().get())
        command = [*kubectl_command(kube.kubeconfig_path), "logs", "db"]
        with run_process(command, stderr=subprocess.DEVNULL) as reading:
            called.get()
            kube.stop()
            assert reading.wait() != 0
