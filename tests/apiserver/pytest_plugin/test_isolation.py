"""No test changes the next: the known ways, each with a suite that runs in the order in which it is written."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.apiserver.pytest_plugin.runs import run_pytest

HELPERS = """
import subprocess, time
from apiserver import StatusError
from tests.helpers.builders import config_map

twice = pytest.mark.parametrize("run", [1, 2])

def crd(group, version="v1"):
    served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": group, "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"}, "versions": [served]}
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": f"things.{group}"}, "spec": spec}

def names(kube):
    return {obj["metadata"]["name"] for obj in kube.list("configmaps", namespace="default")} - {"kube-root-ca.crt"}

def post(kube, path, body):
    with urlopen(Request(kube.url + path, json.dumps(body).encode(), {"Content-Type": "application/json"})) as response:
        return json.load(response)

def issue_token(kube):
    return post(kube, "/api/v1/namespaces/default/serviceaccounts/default/token", {"spec": {}})["status"]["token"]

def is_valid(kube, token):
    review = post(kube, "/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
    return review["status"].get("authenticated", False)
"""
SHARED = "pytestmark = pytest.mark.usefixtures('kube_session')\n"
with_both_fixtures = pytest.mark.parametrize("header", ["", SHARED], ids=["kube", "kube_session"])


def check_passes(directory: Path, suite: str, count: int) -> None:
    report = run_pytest(directory, HELPERS + suite, "-p", "no:randomly")
    assert f"{count} passed" in report and report.endswith("exit code 0"), report


@pytest.mark.integration
@with_both_fixtures
def test_the_clock_of_the_next_test_is_not_advanced(tmp_path: Path, header: str):
    suite = """
@pytest.fixture(scope="session")
def kube_arguments():
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox"}]}}
    spec = {"schedule": "@every 10m", "jobTemplate": {"spec": {"template": template}}}
    return {"apply": [{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec}]}

@twice
def test_the_job_starts_on_time(kube, run):
    kube.settle()
    assert kube.now_s() < time.time() + 60 and not kube.list("jobs")
    kube.advance(minutes=11)
    assert len(kube.list("jobs")) == 1
"""
    check_passes(tmp_path, header + suite, 2)


@pytest.mark.integration
@with_both_fixtures
def test_tokens_and_baselines_end_with_their_test(tmp_path: Path, header: str):
    suite = """
tokens = []

@twice
def test_token(kube, run):
    tokens.append(issue_token(kube))
    assert [is_valid(kube, token) for token in tokens] == [False] * (run - 1) + [True]

@twice
def test_baseline(kube, run):
    kube.create(config_map("settings"))
    kube.set_baseline()
"""
    check_passes(tmp_path, header + suite, 4)


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("kubectl"), reason="needs kubectl")
@with_both_fixtures
def test_kubectl_remembers_nothing_of_the_previous_test(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, header: str):
    monkeypatch.setenv("HOME", str(tmp_path))
    suite = """
def kubectl(*arguments):
    subprocess.run(["kubectl", *arguments], check=True)

@pytest.mark.parametrize("group", ["a.example.com", "b.example.com"])
def test_kubectl(kube, group):
    kube.apply(crd(group))
    kubectl("--kubeconfig", kube.kubeconfig_path, "get", "things")  # with the cache in the home directory
    with kube.env():
        kubectl("create", "configmap", "settings")
        kubectl("get", "things")
        kubectl("config", "set-context", "--current", "--namespace=shop")
"""
    check_passes(tmp_path, header + suite, 2)
    assert not list(tmp_path.glob(".kube/cache/discovery/*"))


@pytest.mark.integration
def test_what_a_function_fixture_does_is_undone_in_every_order(tmp_path: Path):
    suite = """
@pytest.fixture
def settings(kube_session):
    kube_session.create(config_map("settings"))
    yield
    kube_session.create(config_map("teardown"))

def test_starts_the_session_in_its_body(request):
    request.getfixturevalue("kube_session").create(config_map("settings"))

def test_before_kube(settings, kube): ...

def test_after_kube(kube, settings): ...

def test_without_kube(settings): ...

def test_in_its_body(request):
    request.getfixturevalue("settings")

def test_nothing_is_left(kube_session):
    assert not names(kube_session)
"""
    check_passes(tmp_path, suite, 6)


@pytest.mark.integration
def test_what_a_wider_fixture_sets_up_stays_until_it_ends_it(tmp_path: Path):
    suite = """
@pytest.fixture(scope="class")
def setup(kube_session):
    kube_session.advance(hours=1)
    with kube_session.pods().not_ready() as rule, kube_session.fail(resource="secrets", user_agent="test") as fault:
        yield rule, fault, issue_token(kube_session), kube_session.requests

class TestInside:
    @twice
    def test_all_is_there(self, kube, setup, run):
        rule, fault, token, requests = setup
        assert is_valid(kube, token) and kube.now_s() > time.time() + 3000
        kube.apply(POD)
        assert not kube.wait("pod/web", "Running")["status"]["containerStatuses"][0]["ready"]
        with pytest.raises(StatusError):
            kube.list("secrets")
        assert fault.hits == requests.count(resource="secrets", user_agent="test") == 1
        rule.end(), fault.end()
        kube.wait("pod/web", "Ready"), kube.list("secrets")

    def test_needs_no_hit(self, kube, setup): ...

def test_it_has_ended(kube, kube_session):
    kube.apply(POD)
    kube.wait("pod/web", "Ready"), kube.list("secrets")
"""
    check_passes(tmp_path, suite, 4)


@pytest.mark.integration
def test_a_wider_fixture_that_starts_in_the_middle_of_a_test_stays_without_the_test(tmp_path: Path):
    suite = """
@pytest.fixture(scope="session")
def shop(kube_session):
    kube_session.create(config_map("shop"))
    kube_session.pods().hold()
    return issue_token(kube_session)

def test_first(kube_session, request):
    kube_session.create(config_map("before"))
    request.getfixturevalue("shop")
    kube_session.create(config_map("after"))

def test_second(kube, shop):
    assert names(kube) == {"shop"} and is_valid(kube, shop)
    kube.apply(POD), kube.settle()
    assert kube.get("pod/web")["status"]["phase"] == "Pending"
"""
    check_passes(tmp_path, suite, 2)


@pytest.mark.integration
def test_a_wider_fixture_that_gets_the_session_by_name_depends_on_it_in_every_test(tmp_path: Path):
    suite = """
@pytest.fixture(scope="session")
def operator(request):
    return request.getfixturevalue("kube_session")

@twice
def test_kube_is_its_cluster(operator, kube, run):
    assert kube is operator

@twice
def test_a_write_is_undone(operator, run):
    operator.create(config_map("settings"))

@twice
def test_also_if_the_test_gets_it_by_name(request, run):
    request.getfixturevalue("operator").create(config_map("settings"))
"""
    check_passes(tmp_path, suite, 6)


@pytest.mark.integration
def test_a_dependency_by_name_is_found_although_the_first_test_has_the_session_anyway(tmp_path: Path):
    suite = """
@pytest.fixture(scope="session")
def operator(request):
    return request.getfixturevalue("kube_session")

@pytest.fixture(scope="session")
def indirect(request):
    return request.getfixturevalue("operator")

@pytest.fixture(scope="session")
def unrelated(request):
    return request.getfixturevalue("tmp_path_factory")

def test_first(kube_session, operator, indirect, unrelated): ...

def test_kube_is_its_cluster(operator, kube):
    assert kube is operator

@twice
def test_a_write_is_undone(indirect, run):
    indirect.create(config_map("settings"))

def test_another_fixture_does_not_depend_on_it(unrelated, kube, request):
    assert "kube_session" not in request.fixturenames

def test_too_late(kube, request):
    request.getfixturevalue("operator")
"""
    report = run_pytest(tmp_path, HELPERS + suite, "-p", "no:randomly")
    assert "6 passed, 1 error" in report and "ERROR at teardown of test_too_late" in report, report
    assert "add kube_session to the arguments of the test" in report


@pytest.mark.integration
@pytest.mark.parametrize(
    "write",
    [
        'kube_session.apply(config_map("shop"))',
        'kube_session.patch("configmap/shop", {"data": {"a": "b"}})',
        'with suppress(StatusError): kube_session.create(config_map("shop"))',
    ],
)
def test_a_wider_fixture_that_writes_an_object_of_the_running_test_is_rejected(tmp_path: Path, write: str):
    suite = f"""
from contextlib import suppress

@pytest.fixture(scope="session")
def shop(kube_session):
    kube_session.create(config_map("other"))
    if "shop" not in names(kube_session):
        kube_session.create(config_map("shop"))
    {write}

def test_first(kube_session, request):
    kube_session.apply(config_map("shop"))
    request.getfixturevalue("shop")

def test_nothing_is_left(kube_session):
    assert not names(kube_session)

@twice
def test_the_fixture_is_set_up_again(kube, shop, run):
    assert names(kube) == {{"shop", "other"}}
"""
    report = run_pytest(tmp_path, HELPERS + suite, "-p", "no:randomly")
    assert "1 failed, 3 passed in" in report, report
    assert "configmaps/shop in the namespace default" in report and "Add `shop` to the arguments of the test" in report


@pytest.mark.integration
def test_changes_of_controllers_of_earlier_tests_and_of_nested_fixtures_are_no_conflict(tmp_path: Path):
    suite = """
@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "manual", "apply": [config_map("shared")]}

@pytest.fixture(scope="session")
def inner(kube_session):
    kube_session.create(config_map("inner"))

@pytest.fixture(scope="session")
def outer(kube_session, request):
    request.getfixturevalue("inner")
    for name in ("inner", "shared"):
        kube_session.patch(f"configmap/{name}", {"data": {"by": "outer"}})
    kube_session.advance(minutes=10)  # the test's pod ends, and the node sends heartbeats

def test_earlier(kube_session):
    kube_session.patch("configmap/shared", {"data": {"by": "test"}})

def test_first(kube_session, request):
    kube_session.apply({**POD, "spec": {**POD["spec"], "activeDeadlineSeconds": 700}})
    kube_session.advance(minutes=10)
    request.getfixturevalue("outer")
    assert kube_session.get("pod/web")["status"]["phase"] == "Failed"

def test_second(kube, outer):
    assert [kube.get(f"configmap/{name}")["data"]["by"] for name in ("inner", "shared")] == ["outer", "outer"]
    assert not kube.list("pods")
"""
    check_passes(tmp_path, suite, 3)


def test_a_write_between_two_tests_does_not_become_part_of_the_session(tmp_path: Path):
    suite = """
clusters = []

def test_first(kube_session):
    clusters.append(kube_session)

def test_stands_for_a_slow_operator():
    clusters[0].create(config_map("late"))

def test_second(kube_session): ...

def test_third(kube_session):
    assert not names(kube_session)
"""
    check_passes(tmp_path, suite, 4)
