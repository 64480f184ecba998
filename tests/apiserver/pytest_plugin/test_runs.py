"""The pytest plugin, as other projects use it: each test runs pytest with a small test suite and reads its report.

pytest runs in the process of these tests. tests/docs runs it as a command.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.apiserver.pytest_plugin.runs import run_pytest


@pytest.mark.integration
def test_each_test_starts_with_an_unchanged_cluster(tmp_path: Path):
    """Also if they run in random order."""
    suite = """
@pytest.mark.parametrize("number", range(3))
def test_sync(kube, number):
    assert kube.list("pods") == []
    kube.apply(POD)
    assert kube.wait("pod/web", "Running")["spec"]["nodeName"] == "node-0"

@pytest.mark.parametrize("number", range(3))
async def test_async(kube, number):
    assert await kube.aio.list("pods") == []
    await kube.aio.apply(POD)
    await kube.aio.wait("pod/web", "Running")

def test_with_another_client(kube):
    create_as_another_client(kube)
    assert kube.requests.count(verb="create", resource="pods", user_agent="another-client") == 1

@pytest.mark.parametrize("number", range(2))
def test_store(etcd, number):
    assert etcd.keys() == []
    etcd.put("greeting", "hello")

def test_both(kube, etcd):
    assert kube.list("pods") == etcd.keys() == []

def test_a_cluster_that_the_test_has_stopped(kube, etcd):
    kube.stop()
    etcd.stop()
"""
    assert "11 passed" in run_pytest(tmp_path, suite, "-p", "pytest_randomly")


@pytest.mark.integration
def test_markers_and_a_fixture_set_the_arguments_of_the_cluster(tmp_path: Path):
    suite = """
pytestmark = pytest.mark.kube(nodes=2)

@pytest.fixture(scope="session")
def kube_arguments():
    return {"nodes": 5, "time": "manual"}

def test_module(kube):
    assert len(kube.list("nodes")) == 2

@pytest.mark.kube(nodes=3)
class TestClass:
    def test_class(self, kube):
        assert len(kube.list("nodes")) == 3

    @pytest.mark.kube(nodes=1)
    def test_function(self, kube):
        assert len(kube.list("nodes")) == 1
        kube.advance(minutes=5)

@pytest.mark.etcd(members=3)
def test_store(etcd):
    assert len(etcd.urls) == 3
"""
    assert "4 passed" in run_pytest(tmp_path, suite)


@pytest.mark.integration
def test_each_test_gets_a_cluster_with_its_own_arguments(tmp_path: Path):
    """Arguments can look the same and differ: classes from one factory, a list that has changed, a rewritten file."""
    suite = """
from pathlib import Path

from apiserver.controllers import Controller

created, clusters, CONTROLLERS = [], [], []
DEVICES = Path(__file__).with_name("devices.json")

def build_controller(color):
    class Painter(Controller):
        name = "painter"

        def __init__(self, *arguments):
            super().__init__(*arguments)
            created.append(color)

        async def reconcile(self, key):
            pass

    return Painter

def with_controller(color):
    return pytest.param(color, marks=pytest.mark.kube(nodes=0, controllers=[build_controller(color)]))

@pytest.mark.parametrize("color", [with_controller("red"), with_controller("blue")])
def test_classes_of_one_factory(kube, color):
    assert created[-1] == color

@pytest.mark.kube(nodes=0, controllers=CONTROLLERS)
@pytest.mark.parametrize("color", ["green", "white"])
def test_a_list_that_changes(request, color):
    CONTROLLERS[:] = [build_controller(color)]
    request.getfixturevalue("kube")
    assert created[-1] == color

@pytest.mark.kube(controllers=None, devices=DEVICES)
@pytest.mark.parametrize("name", ["old", "newer"])
def test_a_file_that_changes(request, name):
    spec = {"driver": "example.com", "devices": [{"name": name}]}
    DEVICES.write_text(json.dumps({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "spec": spec}))
    (published,) = request.getfixturevalue("kube").list("resourceslices")
    assert published["spec"]["devices"] == [{"name": name}]

@pytest.mark.kube(apply=[DEVICES.with_name("manifests")], nodes=0)
@pytest.mark.parametrize("name", ["a", "bb"])
def test_a_directory_that_changes(request, name):
    DEVICES.with_name("manifests").mkdir(exist_ok=True)
    manifest = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}
    (DEVICES.with_name("manifests") / "secret.json").write_text(json.dumps(manifest))
    assert [each["metadata"]["name"] for each in request.getfixturevalue("kube").list("secrets")] == [name]

@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.etcd(seed=seed)) for seed in (5, 6, 5)])
def test_equal_arguments(etcd, seed):
    clusters.append(etcd)
    assert sum(cluster is etcd for cluster in clusters) == 1
"""
    report = run_pytest(tmp_path, suite, "-p", "no:randomly")
    assert "11 passed" in report, report


@pytest.mark.integration
def test_the_report_of_a_failed_test_fits_on_a_screen(tmp_path: Path):
    """It begins with the object that the test names, among many. It shows the frames of the test, but none of this project."""
    suite = """
def test_wait(kube):
    for number in range(20):
        kube.apply({**POD, "metadata": {"name": f"other-{number}"}})
    kube.apply(POD)
    kube.wait("pod/web", lambda pod: pod["status"]["phase"] == "Failed", timeout_s=0.01)

def test_mistake_in_a_function_of_the_test(kube):
    kube.apply(POD)
    kube.wait("pod/web", lambda pod: pod["color"])

def test_cause(kube):
    try:
        kube.apply({**POD, "spec": {}})
    except Exception as error:
        raise AssertionError("not applied") from error
"""
    report = run_pytest(tmp_path, suite, "-p", "no:randomly")
    first, second, third = re.split(r"^_+ test_\w+ _+$", report, flags=re.MULTILINE)[1:]
    assert len(first.splitlines()) < 60, first
    assert 'is not as wanted by `kube.wait("pod/web", lambda pod: pod["status"]["phase"] == "Failed"' in first
    assert first.index("Changes:\npods/web") < first.index("pods/other-") and "`pytest -vv` shows all changes" in first
    assert "KeyError: 'color'" in second and "spec.containers: Required value" in third
    assert "loop_thread.py" not in report and "/apiserver/" not in report


@pytest.mark.integration
def test_the_report_of_a_failed_test_has_the_log_of_its_operator(tmp_path: Path):
    suite = """
from tests.apiserver.testing.installations import WITH_KUBECONFIG, installation, mirror

def test_operator(kube):
    kube.apply(installation())
    with kube.run_operator(["sh", "-c", 'echo started $((6 * 7)); exec "$@"', "sh", *mirror()], env=WITH_KUBECONFIG):
        assert False
"""
    output = run_pytest(tmp_path, suite)
    assert "Last lines of the operator's log:\n    started 42" in output
    assert "system:controller" not in output  # the default roles must not crowd out the test's changes


@pytest.mark.integration
def test_the_report_of_a_failed_test_keeps_causes_that_are_not_ours(tmp_path: Path):
    """One without frames, as that of an error in another process, and errors that are causes of each other."""
    suite = """
def test_other_process(kube):
    raise ValueError("no result") from KeyError("raised in another process")

def test_circle(kube):
    try:
        raise ValueError("first")
    except ValueError as first:
        try:
            raise KeyError("second") from first
        except KeyError as second:
            raise first from second
"""
    report = run_pytest(tmp_path, suite)
    assert "\nKeyError: 'raised in another process'\n" in report
    assert "2 failed" in report


def test_a_test_can_fail_without_pytests_terminal(tmp_path: Path):
    """Tools that run pytest and write their own reports disable it."""
    report = run_pytest(tmp_path, "def test_fails(kube): assert False", "-p", "no:terminal")
    assert report.endswith(f"exit code {pytest.ExitCode.TESTS_FAILED:d}")


@pytest.mark.integration
def test_the_report_of_a_failed_test_contains_requests_and_changes(tmp_path: Path):
    suite = """
def test_kube(kube):
    create_as_another_client(kube)
    assert False

def test_stuck(kube):
    kube.apply({**POD, "spec": {**POD["spec"], "nodeSelector": {"disk": "ssd"}}})
    kube.wait("pod/web", "PodScheduled=False")
    container = {"name": "c", "image": "app", "command": ["./migrate"]}
    kube.apply({**POD, "metadata": {"name": "job"}, "spec": {"containers": [container]}})
    kube.wait("pod/job", "Ready")
    assert False

def test_stopped(kube):
    kube.stop()
    assert False

def test_store(etcd):
    etcd.put("greeting", "hello")
    assert False

@pytest.mark.kube(3)
def test_mark(kube):
    pass

@pytest.mark.kube(node=3)
def test_unknown_argument(kube):
    pass
"""
    report = run_pytest(tmp_path, suite)
    assert "kube: seed=1" in report
    assert re.search(r"\nLast requests:\n.*\n.*another-client +v1 +create +pods +default/web +201", report)
    assert "Changes:\n… pods/web; `pytest -vv` shows all changes" in report
    assert "Not ready:\n  pod/web: Pending: 0/1 nodes are available: 1 node(s) didn't match" in report
    assert "runs your program):\n  pod default/job, container c: `./migrate` keeps running\n" in report
    assert "nothing is known: the cluster was stopped" in report
    assert "Keys: greeting" in report
    assert "the marker kube takes named arguments only, such as seed=2" in report
    assert "LocalCluster has no argument 'node'; did you mean 'nodes'?" in report
    assert "4 failed, 2 errors" in report
