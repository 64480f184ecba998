"""Each reader of the record of assumptions shows the script of a container, and never the value of a Secret."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import yaml

from apiserver import AssumedOutcomeWarning, LocalCluster
from apiserver.testing.fixtures.clusters import _describe
from kvcluster.harness.failures import Failure
from tests.apiserver.cli.test_kind import Kind, kind  # noqa: F401 - a fixture
from tests.apiserver.cli.test_run import KUBERNETES, home, wrap  # noqa: F401 - a fixture
from tests.helpers.secret_job import PASSWORD, SCRIPT, SECRET_AND_JOB
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="as the tests of `run` and of the stand-in")

MANIFESTS = yaml.safe_dump_all(SECRET_AND_JOB)


def check_report(report: str, outcome: str) -> None:
    assert f"{SCRIPT}` {outcome}" in report
    assert PASSWORD not in report


def test_the_fixture():
    with pytest.warns(AssumedOutcomeWarning) as warned, LocalCluster(time="auto") as kube:
        kube.apply(SECRET_AND_JOB)
        kube.wait("job/check", "Complete")
        kube.delete("job/check")
        report_on_failure = _describe(kube, Failure(AssertionError("job/check")))
    check_report(report_on_failure, "succeeds")
    check_report(str(warned[0].message), "succeeds")


@pytest.mark.integration
@pytest.mark.parametrize(
    ("flags", "condition", "outcome"),
    [
        (["--processes"], "Failed", "has an unknown outcome"),
        (["--processes", "--assume-success"], "Complete", "succeeds"),
        ([], "Failed", "has an unknown outcome"),
    ],
)
def test_apiserver_run(home: Path, flags: list[str], condition: str, outcome: str):  # noqa: F811
    script = f"""
        kubectl apply -f -
        kubectl wait job/check --for=condition={condition} --timeout={WAIT_S}s
        kubectl delete job/check --cascade=foreground
    """
    with wrap(home, *KUBERNETES, *flags, "--", "sh", "-ec", script) as wrapper:
        _, err = wrapper.communicate(MANIFESTS, timeout=WAIT_S)
    assert wrapper.returncode == 0, err
    check_report(err, outcome)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("options", "condition", "outcome"),
    [("", "Failed", "has an unknown outcome"), ("--assume-success", "Complete", "succeeds")],
)
def test_the_stand_in_for_kind(kind: Kind, options: str, condition: str, outcome: str):  # noqa: F811
    assert kind("create cluster --wait 5m", KVCLUSTER_KIND_OPTIONS=f"--delays=fast {options}").returncode == 0
    kind.kubectl("apply -f -", MANIFESTS)
    kind.kubectl(f"wait job/check --for=condition={condition} --timeout={WAIT_S}s")
    kind.kubectl("delete job/check --cascade=foreground")

    assert kind.invoke("export logs logs").exit_code == 0
    check_report("".join(file.read_text() for file in (kind.home / "logs").iterdir()), outcome)
    message = kind.invoke("delete cluster").stderr
    check_report(message, outcome)
    assert "kube-system" not in message
