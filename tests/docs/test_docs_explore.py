"""A reader of docs/explore.md or of the README finds the bug that the page shows, and the tutorial's fix removes it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.processes import RUN_PYTEST

ROOT = Path(__file__).resolve().parents[2]
TUTORIAL, README = ((ROOT / page).read_text() for page in ("docs/explore.md", "README.md"))

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def blocks(page: str, opening: str) -> list[str]:
    """Returns the code blocks that begin with this language and title."""
    return re.findall(rf"^```{re.escape(opening)}\n(.*?)^```", page, re.M | re.S)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The reader's directory, with the copied files and the faulty operator."""
    [copy] = re.findall(r"^    (cp .*)", TUTORIAL, re.M)
    subprocess.run(["bash", "-c", copy.replace("CHECKOUT", '"$0"'), ROOT], cwd=tmp_path, check=True)
    [operator] = blocks(TUTORIAL, 'python title="sites.py"')
    (tmp_path / "sites.py").write_text(operator)
    return tmp_path


def run_tests(directory: Path, *snippets: str) -> str:
    """Saves the snippets as a test file, and returns the output of pytest."""
    (directory / "test_sites.py").write_text("\n\n".join(snippets))
    environment = {**os.environ, "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])}
    return subprocess.run(RUN_PYTEST, cwd=directory, env=environment, capture_output=True, text=True).stdout


def assert_shows_report(page: str, output: str) -> None:
    """Checks that the output has each line of the page's report, apart from times and the widths of columns."""
    [report] = blocks(page, "text")
    shown, printed = (re.sub(r" +", " ", re.sub(r"[\d:]{8}\.\d+", "", text)) for text in (report, output))
    assert [line for line in shown.splitlines() if line.strip() not in printed] == [], output


def test_the_tutorial_leads_from_a_passing_test_to_a_bug_and_its_fix(directory: Path):
    tests = blocks(TUTORIAL, 'python title="test_sites.py"')
    output = run_tests(directory, *tests)
    assert "1 failed, 1 passed" in output
    assert_shows_report(TUTORIAL, output)

    [diff] = blocks(TUTORIAL, 'diff title="sites.py"')
    before, after = (re.sub(r"(?m)^.", "", re.sub(rf"(?m)^[{sign}].*\n", "", diff)) for sign in "+-")
    operator = directory / "sites.py"
    operator.write_text(operator.read_text().replace(before, after))
    assert "2 passed in" in run_tests(directory, *tests)


def test_the_readme_shows_the_alarm_of_its_test(directory: Path):
    setup = 'import pytest\npytestmark = pytest.mark.kube(apply=["site-crd.yaml"])'
    assert_shows_report(README, run_tests(directory, setup, *blocks(README, 'python title="test_sites.py"')))
