"""The reason of a crashed container has its last log line, or names the binary that could not be started."""

from __future__ import annotations

import json
import threading
from unittest.mock import Mock
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.diagnosis import crash_logs
from apiserver.diagnosis.progress import ReadinessExplainer
from tests.helpers import builders
from tests.helpers.repetitions import integration_after_rows
from tests.helpers.simulation_failures import take_failures
from tests.helpers.waiting import WAIT_S

RUNC = "failed to create containerd task: OCI runtime create failed: unable to start container process: "


@pytest.fixture(autouse=True)
def long_read_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy host, a log may take longer than the default timeout."""
    monkeypatch.setattr(crash_logs, "READ_TIMEOUT_S", WAIT_S)
    monkeypatch.setattr(crash_logs, "LOAD_BUDGET_S", WAIT_S)


def failing_pod(log: str) -> Object:
    annotations = {"nodes.kvcluster/simulate": "fail", "nodes.kvcluster/exit-code": "7", "nodes.kvcluster/logs": log}
    return builders.pod(metadata={"annotations": annotations}, restartPolicy="Never")


@pytest.mark.parametrize(
    ("log", "ending"),
    integration_after_rows(
        1,
        [
            ("starting\n\x1b[31mno   database\x1b[0m\n \n", "; last log line: no database"),
            ("\x1b]0;title\x07", r"; last log line: \x1b]0;title\x07"),
            ("x" * 5000, f"; last log line: {'x' * 200}…"),
            ("", ""),
        ],
    ),
    ids=["colors and blank lines", "control characters", "long", "none"],
)
def test_the_reason_ends_with_the_last_log_line(kube: LocalCluster, log: str, ending: str):
    kube.apply([failing_pod(log)])
    failed = kube.wait("pod/p", "Failed")
    assert kube.why() == f"pod/p: Error: exit code 7{ending}"
    with pytest.raises(TimeoutError) as timeout:
        kube.wait("pod/p", "Ready", timeout_s=0.01)
    assert f"exit code 7{ending}" in str(timeout.value)
    assert "message" not in failed["status"]["containerStatuses"][0]["state"]["terminated"]


@pytest.mark.logs_errors("the disk is broken")
def test_a_log_that_cannot_be_read_is_omitted(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    released = threading.Event()

    def fail(pod: Object, container: str) -> str:
        raise OSError("the disk is broken")

    def hang(pod: Object, container: str) -> str:
        released.wait(WAIT_S)
        return "too late"

    kube.apply([failing_pod("no database")])
    kube.wait("pod/p", "Failed")
    with kube.pods().on_logs(fail):
        assert kube.why("pod/p") == "Error: exit code 7"
    monkeypatch.setattr(crash_logs, "READ_TIMEOUT_S", 0.01)
    with kube.pods().on_logs(hang):
        assert kube.why("pod/p") == "Error: exit code 7"
    released.set()
    assert "the disk is broken" in take_failures(kube)


@pytest.mark.integration
def test_the_dashboard_reads_one_log_for_all_pods_of_a_workload(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("webbrowser.open", lambda url: True)  # a browser would read the log, too
    kube.pods("app=web").fail(exit_code=7)
    read_log = Mock(return_value="no database", __name__="read_log")
    kube.pods("app=web").on_logs(read_log)
    template = {"metadata": {"labels": {"app": "web"}}, "spec": builders.pod_spec(restartPolicy="Never")}
    spec = {"parallelism": 10, "backoffLimit": 0, "template": template}
    kube.apply([{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "web"}, "spec": spec}])
    kube.wait("job/web", "Failed")
    with urlopen(f"{kube.dashboard()}events", timeout=WAIT_S) as lines:
        details = (row["detail"] for line in lines for row in json.loads(line).get("problems", {}).get("rows", ()))
        assert "exit code 7: no database" in details
    assert read_log.call_count == 1


@pytest.mark.parametrize(
    ("message", "detail"),
    [
        (
            f'{RUNC}exec: "wbe": executable file not found in $PATH: unknown',
            '"wbe": executable file not found in $PATH',
        ),
        (f'{RUNC}exec: "/a/b": stat /a/b: no such file or directory', '"/a/b": no such file or directory'),
        ('exec: "./run.sh": permission denied', '"./run.sh": permission denied'),
        ("no such file or directory: /srv", "its command: no such file or directory: /srv"),
    ],
)
@pytest.mark.parametrize("field", ["containerStatuses", "initContainerStatuses"])
def test_a_start_error_names_its_cause(message: str, detail: str, field: str):
    terminated = {"terminated": {"exitCode": 128, "reason": "StartError", "message": message}}
    for states in (
        {"state": terminated},
        {"state": {"waiting": {"reason": "RunContainerError", "message": message}}, "lastState": terminated},
        {"state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}}, "lastState": terminated},
    ):
        status = {"phase": "Pending", field: [{"name": "c", **states}]}
        pod = builders.pod(metadata={"uid": "1"}, nodeName="n", status=status)
        (problem,) = ReadinessExplainer({"Pod": [pod]}).find_unready()
        assert problem.detail == f"cannot run {detail}"
        assert RUNC not in problem.message
