"""Airflow, Dagster and KubeSpawner launch simulated pods, and follow their logs and states.

Each runs a file of launchers/ in its own virtual environment in `.conformance/`, which its first run creates.
Airflow and Dagster have no release for Python 3.15, so their environments have Python 3.14.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(1800)]

LAUNCHERS = Path(__file__).with_name("launchers")


@contextmanager
def run_launcher(kube: LocalCluster, output: Path, *command: str) -> Iterator[None]:
    """Runs a command during the block, and waits until it has succeeded. Writes its stdout into a file."""
    with kube.env(), output.open("w") as stdout, run_process(command, cwd=output.parent, stdout=stdout) as process:
        yield
        assert process.wait(WAIT_S) == 0, output.read_text()


def wait_for_follower(kube: LocalCluster, count: int = 1) -> None:
    kube.requests.wait(resource="pods/log", count=count, timeout_s=WAIT_S)


# -- Airflow ------------------------------------------------------------------------------------------------------------

RUN_DAG = ("airflow", "dags", "test", "report")


@pytest.fixture
def task_log(
    install, monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> Path:
    """Sets up Airflow with one DAG, and returns a file for the output of its run."""
    constraints = LAUNCHERS / "airflow_constraints.txt"
    install("airflow", "apache-airflow-providers-cncf-kubernetes", constraints=constraints, python="python3.14")
    home = (
        tmp_path_factory.getbasetemp() / "airflow"
    )  # The tests of a process share the database, which is slow to create.
    monkeypatch.setenv("AIRFLOW_HOME", str(home))
    monkeypatch.setenv("AIRFLOW__CORE__LOAD_EXAMPLES", "false")
    monkeypatch.setenv("AIRFLOW__CORE__DAGBAG_IMPORT_TIMEOUT", str(WAIT_S))
    if not home.exists():
        (home / "dags").mkdir(parents=True)
        shutil.copy(LAUNCHERS / "airflow_dag.py", home / "dags")
        subprocess.run(["airflow", "db", "migrate"], check=True, timeout=WAIT_S)
    return tmp_path / "task.log"


def printed_steps(task_log: Path) -> list[str]:
    return re.findall(r"\[base\] step (\d)", task_log.read_text())


def test_airflow_prints_each_line_of_a_command_once(kube, task_log):
    with run_launcher(kube, task_log, *RUN_DAG):
        pass
    assert printed_steps(task_log) == ["1", "2", "3"]


def test_airflow_prints_each_line_of_a_running_container_once(kube, task_log):
    pods = kube.pods(name="count")
    pods.keep_running()
    pods.on_logs(lambda pod, container: ["step 4", "step 5"])
    with run_launcher(kube, task_log, *RUN_DAG):
        wait_for_follower(kube)
        pods.write_log("step 6")
        pods.finish(seconds=5)  # If its log ended before the container, Airflow would ask again after a second.
    assert printed_steps(task_log) == ["1", "2", "3", "4", "5", "6"]
    assert kube.requests.count(resource="pods/log") == 1


def test_airflow_resumes_a_broken_log(kube, task_log):
    pods = kube.pods(name="count")
    pods.keep_running()
    with run_launcher(kube, task_log, *RUN_DAG):
        wait_for_follower(kube)
        kube.drop_watches(resource="pods/log")
        pods.write_log("step 4")
        wait_for_follower(kube, count=2)
        pods.finish()
    # Airflow resumes with sinceSeconds, which it rounds up. So it repeats the last lines, and warns of that.
    steps = printed_steps(task_log)
    assert set(steps) == {"1", "2", "3", "4"}
    assert steps.count("4") == 1
    assert "log read interrupted" in task_log.read_text()


def test_airflow_reads_its_xcom_and_stops_the_sidecar_with_a_second_command(kube, task_log, monkeypatch):
    sidecar = kube.pods(name="count", container="airflow-xcom-sidecar")
    commands = []

    def shell_without_pgrep(pod, container, command, stdin):
        if "return.json" in command[-1]:
            yield '{"rows": 42}'
            return
        for line in stdin:
            commands.append(line.split()[0])
            if "pgrep" in line:
                yield "", "sh: pgrep: not found\n"
            else:
                sidecar.finish()

    sidecar.on_exec(shell_without_pgrep)
    monkeypatch.setenv("XCOM", "1")
    with run_launcher(kube, task_log, *RUN_DAG):
        pass
    assert "result: {'rows': 42}" in task_log.read_text()
    assert commands == ["kill", "for"]
    assert kube.requests.count(resource="pods/exec") == 2


# -- Dagster ------------------------------------------------------------------------------------------------------------


def pipes_message(method: str, **params: object) -> str:
    return json.dumps({"__dagster_pipes_version": "0.1", "method": method, "params": params})


OPENED = pipes_message("opened", extras={})
REPORTS = [pipes_message("report_custom_message", payload=number) for number in range(20)]
CLOSED = pipes_message("closed")


@pytest.fixture
def run_job(install, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str]:
    """Installs Dagster, and returns the command that runs its job."""
    install("dagster", "dagster-k8s", constraints=LAUNCHERS / "dagster_constraints.txt", python="python3.14")
    monkeypatch.setenv("DAGSTER_DISABLE_TELEMETRY", "1")
    return "python", str(LAUNCHERS / "dagster_job.py")


def received_messages(output: Path) -> object:
    return json.loads(output.read_text().splitlines()[-1])


def test_dagster_pipes_gets_all_messages_of_a_command(kube, run_job, tmp_path):
    script = "; ".join(f"echo {shlex.quote(line)}" for line in [OPENED, *REPORTS, CLOSED])
    with run_launcher(kube, tmp_path / "output", *run_job, script):
        pass
    assert received_messages(tmp_path / "output") == list(range(20))


def test_dagster_pipes_gets_each_message_once_although_the_log_breaks(kube, run_job, tmp_path):
    pods = kube.pods()
    pods.on_logs(lambda pod, container: [OPENED, *REPORTS[:10]])
    with run_launcher(kube, tmp_path / "output", *run_job, "sleep infinity"):
        wait_for_follower(kube)
        kube.drop_watches(resource="pods/log")
        pods.write_log([*REPORTS[10:], CLOSED])
        wait_for_follower(kube, count=2)
        pods.finish()
    assert received_messages(tmp_path / "output") == list(range(20))


# -- KubeSpawner --------------------------------------------------------------------------------------------------------


def test_kubespawner_notices_an_evicted_server(install, kube):
    install("kubespawner", "jupyterhub-kubespawner")
    command = ["python", str(LAUNCHERS / "kubespawner_server.py")]
    with kube.env(), run_process(command, stdout=subprocess.PIPE, text=True) as hub:
        assert hub.stdout.readline() == "started: None\n"
        kube.pods(name="jupyter-ada").evict()
        assert hub.stdout.readline() == "stopped: 137\n"
    assert "Evicted" in [event["reason"] for event in kube.list("events")]
    assert kube.get("pod/jupyter-ada") is None  # KubeSpawner has deleted it
