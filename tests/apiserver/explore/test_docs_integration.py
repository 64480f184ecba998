"""A reader of the pages on `explore` finds the bugs that they show, the tutorial's fix works, and so do the CI jobs."""

from __future__ import annotations

import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from click.testing import Result

from apiserver import LocalCluster
from tests.apiserver.explore.commands import run_explore
from tests.helpers.guides import read_section

ROOT = Path(__file__).resolve().parents[3]
TUTORIALS = (ROOT / "docs/explore.md").read_text()

pytestmark = pytest.mark.recorded


@pytest.fixture(autouse=True)
def activated_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


def blocks(page: str, opening: str) -> list[str]:
    """Returns the code blocks that begin with this language and title."""
    return re.findall(rf"^```{re.escape(opening)}\n(.*?)^```", page, re.M | re.S)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The reader's directory, with the copied files and the faulty operator."""
    [copy] = re.findall(r"^    (cp .*)", TUTORIALS, re.M)
    subprocess.run(["bash", "-c", copy.replace("CHECKOUT", '"$0"'), ROOT], cwd=tmp_path, check=True)
    [operator] = blocks(TUTORIALS, 'python title="sites.py"')
    (tmp_path / "sites.py").write_text(operator)
    return tmp_path


def assert_shows_report(page: str, output: str, opening: str = "text") -> None:
    """Checks that the output has each line of the page's report, apart from times and the widths of columns."""
    [report] = blocks(page, opening)
    shown, printed = (re.sub(r" +", " ", re.sub(r"[\d:]{8}\.\d+", "", text)) for text in (report, output))
    assert [line for line in shown.splitlines() if line.strip() not in printed] == [], output


def test_the_tutorial_leads_from_a_passing_test_to_a_bug_and_its_fix(
    kube: LocalCluster, directory: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.chdir(directory)
    Path("test_sites.py").write_text("\n\n".join(blocks(TUTORIALS, 'python title="test_sites.py"')))
    tests = runpy.run_path("test_sites.py")

    def run_test(name: str) -> None:
        kube.reset()
        kube.apply(tests["pytestmark"].kwargs["apply"])
        tests[name](kube)

    run_test("test_a_site_gets_its_settings")
    with pytest.raises(AssertionError) as caught:
        run_test("test_the_operator_survives_faults")
    assert_shows_report(TUTORIALS, str(caught.value))

    [diff] = blocks(TUTORIALS, 'diff title="sites.py"')
    before, after = (re.sub(r"(?m)^.", "", re.sub(rf"(?m)^[{sign}].*\n", "", diff)) for sign in "+-")
    operator = directory / "sites.py"
    operator.write_text(operator.read_text().replace(before, after))
    run_test("test_a_site_gets_its_settings")
    run_test("test_the_operator_survives_faults")


def run_command(command: str, directory: Path) -> Result:
    words = shlex.split(command.replace("\\\n", ""))
    assert words[:2] == ["apiserver", "explore"]
    return run_explore(directory, *words[2:])


def read_job_command(framework: str, selection: str) -> str:
    """Returns the exploration of the CI job for "kubebuilder" or "kopf". The flags in `selection` limit it to a few runs."""
    section = read_section("explore-ci.md", "Run explore in a CI job")
    workflow, job_for_kopf = map(yaml.safe_load, blocks(section, "yaml"))
    steps = (job_for_kopf if framework == "kopf" else workflow["jobs"]["explore"])["steps"]
    [command] = [step["run"] for step in steps if step.get("run", "").startswith("apiserver")]
    return command.replace("explore --setup", f"explore {selection} --setup")


def test_the_one_command_shows_the_alarm_of_the_tutorial():
    [command] = re.findall(r"^    (apiserver explore .*BUG=.*\n.*)", TUTORIALS, re.M)
    result = run_command(command, ROOT / "examples/website_operator")
    assert result.exit_code == 1, result.stderr
    assert_shows_report(TUTORIALS, result.stdout, 'text title="report"')


def test_the_job_for_kubebuilder_passes(tmp_path: Path):
    shutil.copytree(ROOT / "examples/website_operator", tmp_path, dirs_exist_ok=True)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/manager").symlink_to("../manager.py")
    selection = "--only restart:*"
    result = run_command(read_job_command("kubebuilder", selection), tmp_path)
    assert result.exit_code == 0, result.stdout + result.stderr


def test_the_job_for_kopf_finds_that_drift_is_not_repaired(tmp_path: Path):
    for name, target in {
        "site-crd.yaml": "deploy/crd.yaml",
        "site.yaml": "samples/site.yaml",
        "sites.py": "handlers.py",
    }.items():
        (tmp_path / target).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / "examples/kopf_operator" / name, tmp_path / target)
    selection = "--only drift:site/blog:delete:deployment/blog --patience 5"
    result = run_command(read_job_command("kopf", selection), tmp_path)
    assert "deployment/blog is not restored after its deletion" in result.stdout, result.stderr
