"""A test reaches into the containers of the rule `run`: exec, port-forward, the working directory and the output."""

import asyncio
import socket
import subprocess
from pathlib import Path

import pytest

from apiserver import LocalCluster, SimulationError, StatusError
from apiserver.testing.access import backend_of, thread_of
from tests.apiserver.testing.pod_network.pods import expose, start_client, start_server
from tests.apiserver.testing.pod_network.pods import kube as kube
from tests.helpers.builders import container, pod
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

DATA = {"volumes": [{"name": "data", "emptyDir": {}}]}
MOUNTS = [{"name": "data", "mountPath": "/data"}]


def run_pod(kube, command: list[str], name: str = "p", working_dir: str = "", **options) -> str:
    kube.pods(name=name).run(command, timeout_s=WAIT_S, **options)
    main = container(volumeMounts=MOUNTS, workingDir=working_dir)
    kube.apply(pod(name, restartPolicy="Never", containers=[main], **DATA))
    kube.wait(f"pod/{name}", lambda found: found["status"]["phase"] in ("Succeeded", "Failed"), timeout_s=WAIT_S)
    return kube.logs(name)


def test_exec_has_the_containers_variables_and_volumes(kube):
    start_client(kube, containers=[container(env=[{"name": "WHO", "value": "me"}], volumeMounts=MOUNTS)], **DATA)
    result = kube.exec("client", ["sh", "-c", "cat > /data/note; echo $WHO; echo no >&2; exit 3"], input="grün")
    assert (result.returncode, result.stdout, result.stderr) == (3, "me\n", "no\n")
    assert kube.exec("pod/client", ["cat", "/data/note"]).stdout == "grün"
    with pytest.raises(StatusError, match='"no-such-program": executable file not found'):
        kube.exec("client", ["no-such-program"])
    with pytest.raises(TimeoutError, match="sleep has not exited in pod/client"):
        kube.exec("client", ["sleep", "1000"], timeout_s=0.2)
    with pytest.raises(TypeError, match="expected an executable"):
        kube.exec("client", [])


def test_kubectl_exec_gets_a_terminal(kube):
    start_client(kube)
    command = " ".join([*kubectl_command(kube.kubeconfig_path), "exec", "-it", "client", "--", "tty"])
    result = subprocess.run(["script", "-qec", command, "/dev/null"], capture_output=True, text=True, timeout=WAIT_S)
    assert "/dev/pts/" in result.stdout


def test_exec_in_a_simulated_container_is_interpreted(kube):
    kube.apply(pod())
    kube.wait("pod/p", "Ready")
    assert kube.exec("p", ["echo", "hello"]).stdout == "hello\n"


def exchange(port: int, size: int) -> str:
    with socket.create_connection(("127.0.0.1", port), WAIT_S) as connection:
        connection.sendall(bytes(size))
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile().read()


def test_port_forward_translates_the_port_of_a_service_and_ends_with_its_block(kube):
    start_server(kube)
    expose(kube)
    with kube.port_forward("service/web", 80) as port:
        assert exchange(port, 1_000_000).split()[::2] == ["web", "1000000"]
    with pytest.raises(ConnectionRefusedError):
        exchange(port, 1)
    with pytest.raises(LookupError, match="has no port 8080/TCP"), kube.port_forward("service/web", 8080):
        pass


def test_a_closed_port_ends_the_connection_with_a_warning(kube, caplog):
    start_server(kube)
    with kube.port_forward("web", 9) as port:
        assert exchange(port, 0) == ""
    assert "connection refused" in caplog.text


async def test_the_asynchronous_class_has_both_methods(kube):
    await asyncio.to_thread(start_server, kube)
    async with kube.aio.port_forward("pod/web", 8080) as port:
        assert (await asyncio.to_thread(exchange, port, 1)).startswith("web ")
    assert (await kube.aio.exec("web", ["hostname"])).stdout == "web\n"


def test_the_working_directory(kube, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("src").mkdir()
    assert run_pod(kube, ["pwd"], "volume", working_dir="/data/app") == "/data/app\n"
    assert run_pod(kube, ["pwd"], "image", working_dir="/app") == f"{tmp_path}\n"
    assert run_pod(kube, ["pwd"], "mount", cwd="/data") == "/data\n"
    assert run_pod(kube, ["pwd"], "host", working_dir="/data", cwd="src") == f"{tmp_path}/src\n"
    with pytest.warns(UserWarning, match="workingDir /data, because its command names 'src'"):
        assert run_pod(kube, ["sh", "-c", "ls src; pwd"], "local", working_dir="/data") == f"{tmp_path}\n"
    with pytest.raises(ValueError, match="no such directory"):
        kube.pods().run(["pwd"], cwd="scr")
    # The error comes from the call that is waiting, or else from the end of the block.
    with pytest.raises(SimulationError, match="'/dtaa' of the rule run is neither"), LocalCluster() as other:
        run_pod(other, ["pwd"], "typo", cwd="/dtaa")


def test_only_the_cache_of_the_hosts_desktop_is_inherited(kube, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", "/config")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert run_pod(kube, ["sh", "-c", "env | grep ^XDG_"]) == f"XDG_CACHE_HOME={tmp_path}\n"


def test_writing_to_dev_stderr_loses_no_output(kube):
    assert run_pod(kube, ["sh", "-c", "echo one; echo two > /dev/stderr; echo three"]) == "one\ntwo\nthree\n"


def test_the_report_has_the_last_error_of_each_process(kube):
    for name in "abcd":
        run_pod(kube, ["sh", "-c", f"echo ERROR in {name}; seq 200; exit 1"], name)
    [launcher] = backend_of(kube).operators.attached
    report = thread_of(kube).run(launcher.describe)
    assert all(f"ERROR in {name}" in report for name in "abcd")


def test_a_failed_pod_is_not_blamed_on_its_sidecar(kube):
    kube.pods(container="proxy").handle_term(exit_code=143)
    sidecar = container("proxy", restartPolicy="Always", command=["sleep", "1000"])
    main = container("main", command=["sh", "-c", "echo column exists; exit 2"])
    kube.apply(pod(restartPolicy="Never", initContainers=[sidecar], containers=[main]))
    kube.wait("pod/p", "Failed")
    assert 'exit code 2 in container "main"; last log line: column exists' in kube.why("pod/p")
