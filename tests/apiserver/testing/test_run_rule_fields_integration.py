"""The probes, tokens and read-only root of a container apply to the process that takes its place."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import jwt
import pytest

from apiserver import LocalCluster
from apiserver.testing.processes.liveness import Liveness, record_liveness
from apiserver.testing.processes.readiness import ProbeResult
from tests.apiserver.testing import replicas
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("namespaces")

SERVER = [sys.executable, "-S", "-m", "http.server", "--directory=/pages", "8080"]
PAGES = {"volumeMounts": [{"name": "pages", "mountPath": "/pages"}]}


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(time="manual") as cluster:
        yield cluster


def probe(path: str, port: int = 8080) -> dict:
    return {"httpGet": {"port": port, "path": path}, "periodSeconds": 1, "failureThreshold": 1}


def serve(kube: LocalCluster, **probes: dict) -> None:
    kube.pods(name="p").run(SERVER)
    main = container(readinessProbe=probe("/"), **probes, **PAGES)
    kube.apply(pod("p", containers=[main], volumes=[{"name": "pages", "emptyDir": {}}]))


def test_a_failing_liveness_probe_restarts_the_process(kube: LocalCluster):
    serve(kube, startupProbe=probe("/") | {"failureThreshold": 600}, livenessProbe=probe("/missing"))
    kube.wait(
        "pod/p", lambda obj: obj["status"].get("containerStatuses", [{}])[0].get("restartCount"), timeout_s=WAIT_S
    )
    messages = [event["message"] for event in kube.events("pod/p")]
    assert "Liveness probe failed: HTTP probe failed with statuscode: 404" in messages
    assert any(message.endswith("failed liveness probe, will be restarted") for message in messages)


@pytest.mark.filterwarnings("error")
def test_a_port_that_only_another_probe_has_seen_open_counts_for_the_liveness_probe(kube: LocalCluster):
    serves_once = "import socket, time; socket.create_server(('', 8080)).accept(); time.sleep(1000)"
    kube.pods(name="p").run([sys.executable, "-S", "-c", serves_once], times=1)
    tcp = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 100}
    main = container(startupProbe=tcp | {"failureThreshold": 600}, livenessProbe=tcp | {"failureThreshold": 1})
    kube.apply(pod("p", containers=[main], restartPolicy="Never"))
    kube.wait("pod/p", "Failed", timeout_s=WAIT_S)
    assert any(event["message"].startswith("Liveness probe failed") for event in kube.events("pod/p"))


def test_a_startup_probe_keeps_the_container_unready(kube: LocalCluster):
    serve(kube, startupProbe=probe("/started") | {"failureThreshold": 600})
    assert not kube.wait("pod/p", "Running", timeout_s=WAIT_S)["status"]["containerStatuses"][0]["ready"]
    kube.exec("pod/p", ["touch", "/pages/started"])
    kube.wait("pod/p", "Ready", timeout_s=WAIT_S)


def test_a_port_that_has_never_been_open_gets_a_warning(kube: LocalCluster):
    with pytest.warns(UserWarning, match="startup probe of the container .* its port never opened"):
        serve(kube, startupProbe=probe("/", 8099))
        kube.wait("pod/p", "Ready", timeout_s=WAIT_S)


@pytest.mark.filterwarnings("error")
def test_a_closed_port_holds_the_container_within_the_limit_of_its_startup_probe(kube: LocalCluster):
    kube.pods(name="p").run(["sh", "-c", 'until [ -f /pages/go ]; do sleep 0.1; done; exec "$@"', "sh", *SERVER])
    main = container(startupProbe=probe("/") | {"failureThreshold": 600}, **PAGES)
    kube.apply(pod("p", containers=[main], volumes=[{"name": "pages", "emptyDir": {}}]))
    assert not kube.wait("pod/p", "Running", timeout_s=WAIT_S)["status"]["containerStatuses"][0]["started"]
    kube.exec("pod/p", ["touch", "/pages/go"])
    assert kube.wait("pod/p", "Ready", timeout_s=WAIT_S)["status"]["containerStatuses"][0]["started"]


def test_a_timeout_is_no_failure_and_an_open_port_starts_the_count_anew():
    closed = record_liveness(Liveness(), ProbeResult("refused", has_connected=False, is_port_closed=True))
    assert (closed.has_port_opened, closed.failures) == (False, 1)
    assert record_liveness(closed, ProbeResult("slow", is_timeout=True)) == Liveness(has_port_opened=True)


@pytest.mark.parametrize(
    ("result", "has_been_ready", "is_computing", "failures"),
    [
        (ProbeResult("refused", has_connected=False, is_port_closed=True), False, False, 0),
        (ProbeResult("refused", has_connected=False, is_port_closed=True), True, True, 0),
        (ProbeResult("500"), False, True, 0),
        (ProbeResult("500"), False, False, 1),
        (ProbeResult("500"), True, True, 1),
        (ProbeResult("not found", is_error=True), True, False, 0),
    ],
)
def test_a_slow_start_is_no_failure_of_the_liveness_probe(result, has_been_ready, is_computing, failures):
    assert (
        record_liveness(Liveness(), result, has_been_ready=has_been_ready, is_computing=is_computing).failures
        == failures
    )


def test_the_report_of_an_operator_names_its_liveness_probe(kube: LocalCluster):
    [main] = replicas.build_containers("unready")
    replicas.install(kube, containers=[main | {"livenessProbe": probe("/", 8081)}])
    with (
        pytest.raises(AssertionError, match="its liveness probe failed: HTTP probe failed with statuscode: 500"),
        kube.run_operator([sys.executable, str(Path(__file__).with_name("probed_operator.py")), "http"]),
    ):
        kube.wait("configmap/never", timeout_s=WAIT_S)


def test_a_projected_token_expires_and_is_replaced(kube: LocalCluster):
    source = {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}}
    main = container(volumeMounts=[{"name": "tokens", "mountPath": "/tokens"}])
    kube.pods(name="p").run(["sleep", "infinity"])
    kube.apply(pod("p", containers=[main], volumes=[{"name": "tokens", "projected": {"sources": [source]}}]))
    kube.wait("pod/p", "Ready", timeout_s=WAIT_S)

    def read(directory: str) -> dict:
        return jwt.decode(kube.exec("pod/p", ["cat", f"{directory}/token"]).stdout, options={"verify_signature": False})

    first, default = read("/tokens"), read("/var/run/secrets/kubernetes.io/serviceaccount")
    assert [claims["exp"] - claims["iat"] for claims in (first, default)] == [3600, 365 * 86_400]
    assert [claims["kubernetes.io"]["pod"]["name"] for claims in (first, default)] == ["p", "p"]
    kube.advance(minutes=47)
    assert read("/tokens") == first
    kube.advance(minutes=2)
    assert read("/tokens")["exp"] > first["exp"]


@pytest.mark.parametrize(("mount_path", "writable"), [("/data", ""), ("/tmp", "/tmp")])
def test_a_read_only_root_includes_tmp(kube: LocalCluster, tmp_path, mount_path: str, writable: str):
    script = 'for d in /tmp $HOME .; do touch $d/x 2>/dev/null && printf "$d "; done; touch $OUT/x ${GOTMPDIR:-$OUT}/y'
    kube.pods(name="p").run(["sh", "-c", script], env={"OUT": str(tmp_path)})
    mounts = [{"name": "scratch", "mountPath": mount_path}]
    main = container(securityContext={"readOnlyRootFilesystem": True}, volumeMounts=mounts)
    kube.apply(pod("p", containers=[main], volumes=[{"name": "scratch", "emptyDir": {}}], restartPolicy="Never"))
    kube.wait("pod/p", "Succeeded", timeout_s=WAIT_S)
    assert kube.logs("pod/p").strip() == writable.strip() and (tmp_path / "x").exists()


@pytest.mark.parametrize(("variable", "kept"), [("-mod=mod", "-mod=mod"), ("", "-tags=saved")])
def test_the_tools_of_go_have_a_tmpdir_under_a_read_only_root(kube, monkeypatch, tmp_path, variable: str, kept: str):
    (tmp_path / "env").write_text("GOPROXY=off\nGOFLAGS=-tags=saved\n")
    monkeypatch.setenv("GOENV", str(tmp_path / "env"))
    monkeypatch.setenv("GOFLAGS", variable)
    # Go splits both GOFLAGS and the value of -toolexec into words as a shell does, and cgo creates its files as mktemp does.
    script = 'eval "set -- $GOFLAGS"; eval "${1#-toolexec=} mktemp" >/dev/null && ! mktemp 2>/dev/null && echo "$2"'
    kube.pods(name="p").run(["sh", "-c", script])
    kube.apply(
        pod("p", containers=[container(securityContext={"readOnlyRootFilesystem": True})], restartPolicy="Never")
    )
    kube.wait("pod/p", "Succeeded", timeout_s=WAIT_S)
    assert kube.logs("pod/p").strip() == kept
