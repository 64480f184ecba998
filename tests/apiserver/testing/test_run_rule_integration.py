"""The pod rule `run`: a local command takes the place of a container."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys

import pytest

from apiserver import AsyncLocalCluster, LocalCluster, OperatorStartError
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.processes import launcher, obstacles
from kvcluster.support.errors import SimulationError
from tests.apiserver.testing import replicas
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.builders import config_map, container, job, pod, pvc, service
from tests.helpers.processes import find_binary, kubectl_command, poll_until
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("namespaces")

KUBECTL_GET = [find_binary("kubectl"), "get", "--raw", "/api/v1/namespaces/default/configmaps"]
SERVER = [sys.executable, "-S", "-m", "http.server", "--directory=/pages", "8080"]


def shell(script: str) -> list[str]:
    return ["sh", "-c", script]


def mounting(name: str, **fields) -> dict:
    return container(volumeMounts=[{"name": name, "mountPath": f"/{name}"}], **fields)


def read_status(kube: LocalCluster, name: str = "p") -> dict:
    return kube.get(f"pod/{name}")["status"]["containerStatuses"][0]


def describe_processes(kube: LocalCluster) -> str:
    [attached] = backend_of(kube).operators.attached
    return thread_of(kube).run(attached.describe)


@pytest.fixture
def kube():
    with LocalCluster(time="manual") as cluster:
        yield cluster


def run_pod(kube: LocalCluster, command: list[str], name: str = "p", **spec) -> dict:
    """Returns how the container has exited."""
    kube.pods(name=name).run(command, timeout_s=WAIT_S)
    kube.apply(pod(name, restartPolicy="Never", **spec))
    kube.advance(5)
    return read_status(kube, name)["state"]["terminated"]


def test_the_process_has_the_containers_inputs_and_decides_its_end(kube):
    kube.apply(config_map("sql", up="create table"))
    main = mounting("sql", env=[{"name": "DB", "value": "shop"}])
    script = 'echo "$DB {port}" >&2; cat /sql/up; printf locked > /dev/termination-log; exit 3'
    ended = run_pod(kube, shell(script), containers=[main], volumes=[{"name": "sql", "configMap": {"name": "sql"}}])
    assert (ended["exitCode"], ended["message"], kube.logs("p")) == (3, "locked", "shop {port}\ncreate table\n")

    kube.restore(kube.snapshot())
    assert kube.logs("p") == "shop {port}\ncreate table\n"


def test_restarts_have_their_backoff_and_their_own_logs(kube):
    kube.pods().run(shell('echo >> /runs/count; echo "run $(wc -l < /runs/count)"; exit 1'), timeout_s=WAIT_S)
    kube.apply(
        pod(containers=[mounting("runs")], volumes=[{"name": "runs", "emptyDir": {}}], restartPolicy="OnFailure")
    )
    kube.advance(5)
    assert (read_status(kube)["restartCount"], kube.logs("p", previous=True)) == (1, "run 2\n")
    kube.advance(15)
    assert (read_status(kube)["restartCount"], kube.logs("p")) == (2, "run 3\n")


def test_a_later_pod_finds_the_files_of_a_claim(kube):
    kube.apply(pvc("data"))
    spec = {
        "containers": [mounting("data")],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    run_pod(kube, shell("echo kept > /data/file"), "writer", **spec)
    run_pod(kube, ["cat", "/data/file"], "reader", **spec)
    assert kube.logs("reader") == "kept\n"


def test_arguments_are_passed_on_or_cause_a_warning(kube):
    main = container(command=["python", "app.py"], args=["--to", "$(TO)"], env=[{"name": "TO", "value": "5"}])
    run_pod(kube, ["echo", "first", "{args}"], "placed", containers=[main])
    run_pod(kube, ["echo"], "appended", containers=[main])
    assert (kube.logs("placed"), kube.logs("appended")) == ("first --to 5\n", "--to 5\n")
    with pytest.warns(UserWarning, match=r"does not pass these arguments of the container c .*\['--to', '\$\(TO\)'\]"):
        run_pod(kube, ["echo", "first"], "dropped", containers=[main])


def test_a_timeout_names_the_last_error_of_the_program(kube):
    run_pod(kube, shell("echo ERROR no table; exit 1"))
    with pytest.raises(TimeoutError, match="the last error in the log of your program: ERROR no table"):
        kube.wait("configmap/result", timeout_s=0.1)


def test_the_report_names_a_denied_request(kube):
    assert run_pod(kube, KUBECTL_GET)["exitCode"] == 1
    assert "resources: [configmaps], verbs: [list]" in describe_processes(kube)


@pytest.mark.parametrize("kind", ["readiness", "startup"])
def test_the_report_names_a_probe_that_has_never_passed(kube, kind):
    probe = {"exec": {"command": shell("echo no database; exit 1")}, "failureThreshold": 100, "timeoutSeconds": 100}
    kube.pods().run()
    kube.apply(pod(containers=[container(command=["sleep", "600"], **{f"{kind}Probe": probe})]))
    line = f"The {kind} probe of the process of the container c in the pod default/p fails: no database"
    poll_until(lambda: bool(backend_of(kube).operators.attached), "no process has started")
    poll_until(lambda: line in describe_processes(kube), "the report does not name the probe")


def test_the_clock_waits_for_each_run_of_a_cron_job_until_the_limit(kube, monkeypatch):
    monkeypatch.setattr(launcher, "MAX_PROCESSES", 2)
    spec = {"schedule": "@daily", "jobTemplate": {"spec": job(activeDeadlineSeconds=60)["spec"]}}
    kube.apply({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "clean"}, "spec": spec})
    kube.pods().run(["true"], timeout_s=WAIT_S)
    kube.advance(days=2)
    assert [found["status"].get("succeeded") for found in kube.list("jobs")] == [1, 1]
    with pytest.raises(SimulationError, match="has started 2 processes"):
        kube.advance(days=1)


def test_a_process_that_hangs_gets_sigterm_at_the_deadline_even_after_its_rule(kube):
    with kube.pods().run(shell("trap 'echo bye; exit 9' TERM; echo up; sleep 3600 & wait"), timeout_s=0.1):
        kube.apply(pod(restartPolicy="Never", activeDeadlineSeconds=600))
        kube.advance(5)
        follow = [*kubectl_command(kube.kubeconfig_path), "logs", "--follow", "p"]
        follower = subprocess.Popen(follow, stdout=subprocess.PIPE, text=True)
    with follower:
        assert follower.stdout.readline() == "up\n"
        kube.advance(500)
        assert "running" in read_status(kube)["state"]
        kube.advance(100)
        assert follower.stdout.read() == "bye\n"
    assert read_status(kube)["state"]["terminated"]["exitCode"] == 9
    since = subprocess.run([*follow[:-2], "--since=60s", "p"], capture_output=True, text=True, check=True)
    assert since.stdout == "bye\n"


def test_a_server_is_ready_by_its_probe_is_reachable_and_restarts_with_its_node(kube):
    main = mounting("pages", readinessProbe={"httpGet": {"port": 8080}})
    volumes = [{"name": "pages", "configMap": {"name": "pages"}}]
    kube.pods().run(SERVER, timeout_s=WAIT_S)
    kube.apply([
        config_map("pages", **{"index.html": "hello"}),
        service("web", {"port": 80, "targetPort": 8080}, selector={"app": "web"}),
        pod(metadata={"labels": {"app": "web"}}, containers=[main], volumes=volumes),
    ])  # fmt: skip
    for restarts in range(2):
        kube.advance(60)
        assert (read_status(kube)["ready"], read_status(kube)["restartCount"]) == (True, restarts)
        get = [
            *kubectl_command(kube.kubeconfig_path),
            "get",
            "--raw",
            "/api/v1/namespaces/default/services/web:80/proxy/",
        ]
        assert subprocess.run(get, capture_output=True, text=True).stdout == "hello"
        kube.node("node-0").reboot()


@pytest.mark.parametrize(("exit_code", "status"), [(0, 0), (1, 1)])
def test_a_helm_hook_decides_the_installation(tmp_path, exit_code, status):
    hook = job("migrate", backoffLimit=0)
    hook["metadata"]["annotations"] = {"helm.sh/hook": "pre-install"}
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (tmp_path / "templates/hook.yaml").write_text(json.dumps(hook, indent=1))
    if not find_binary("helm"):
        pytest.skip("helm is not installed")
    with LocalCluster() as kube:
        kube.pods("job-name=migrate").run(shell(f"exit {exit_code}"))
        install = [find_binary("helm"), f"--kubeconfig={kube.kubeconfig_path}", "install", "shop", tmp_path]
        assert subprocess.run(install, capture_output=True, timeout=WAIT_S).returncode == status


def test_the_rule_works_in_the_callers_event_loop():
    async def main() -> str:
        async with AsyncLocalCluster(nodes=1) as kube:
            await kube.pods().run(["echo", "done"])
            await kube.apply(job())
            await kube.wait("job/work", "Complete", timeout_s=WAIT_S)
            return await kube.logs("job/work")

    assert asyncio.run(main()) == "done\n"


def test_what_cannot_work_raises(kube, monkeypatch):
    with pytest.raises(OperatorStartError, match="there is no executable './missing'"):
        kube.pods().run(["./missing"])
    monkeypatch.setattr(obstacles, "find_host_pod_obstacle", lambda: "Operation not permitted")
    with pytest.raises(RuntimeError, match=r"needs user namespaces .*: Operation not permitted"):
        kube.pods().run(["true"])


def test_each_pod_of_an_operator_has_the_log_of_its_own_process():
    with LocalCluster() as kube:
        replicas.install(kube)
        with kube.run_operator(replicas.command()) as operator:
            old = operator.pod
            assert kube.logs(old) == f"started in {old}\n"
            replicas.upgrade(kube)
            replicas.wait_for_deletion(kube, old)
            operator.wait_idle()
            assert kube.logs(operator.pod) == f"started in {operator.pod}\n"


def test_a_rule_must_not_select_the_container_of_an_operator():
    with pytest.raises(SimulationError, match="whose place `run_operator` takes"), LocalCluster() as kube:
        replicas.install(kube)
        with kube.run_operator(replicas.command()):
            kube.pods().run(["true"], optional=True)
            kube.settle()
