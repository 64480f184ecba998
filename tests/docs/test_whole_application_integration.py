"""docs/whole-application.md quotes examples/orders, and its planted mistake has the report that the page shows."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.helpers.processes import RUN_PYTEST

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/whole-application.md").read_text()
EXAMPLES = ROOT / "examples"


def test_the_page_quotes_the_example():
    source = {line.strip() for line in (EXAMPLES / "orders/test_orders.py").read_text().splitlines()}
    quoted = {line.strip() for line in PAGE.splitlines() if line.startswith("    ")}
    assert quoted - source == {"cd examples", "pytest orders"}


def test_the_planted_mistake_is_in_the_report(tmp_path: Path):
    example = shutil.copytree(EXAMPLES / "orders", tmp_path / "orders")
    shutil.copy(EXAMPLES / "pytest.ini", tmp_path)
    programs, tests = example / "chart/templates/programs.yaml", example / "test_orders.py"
    programs.write_text(programs.read_text().replace('app: migrate, db-client: "true"', "app: migrate"))
    # Instead of the wait's timeout, the test fails when an attempt of the migration has timed out.
    fail = """kube.wait("job/migrate", lambda job: bool(job["status"].get("ready")), timeout_s=200)
    deadline = time.monotonic() + TIMEOUT_S
    while "timed out" not in kube.logs("job/migrate") and time.monotonic() < deadline:
        time.sleep(0.1)
    pytest.fail("the migration is not complete")"""
    tests.write_text(tests.read_text().replace('kube.wait("job/migrate", "Complete")', fail))
    run = subprocess.run([*RUN_PYTEST, "-k", "shipped"], cwd=tmp_path, capture_output=True, text=True)

    [line] = re.findall(r"^  (pod/migrate-x7k2p .*) \(\d+ times\)$", PAGE, re.M)
    assert line in re.sub(r"migrate-\w{5}", "migrate-x7k2p", run.stdout), run.stdout


@pytest.mark.third_party
def test_traefik_serves_the_ingress(tmp_path: Path):
    if shutil.which("traefik") is None:
        install = ["micromamba", "create", "--yes", "--prefix", tmp_path / "env", "--channel", "conda-forge", "traefik"]
        subprocess.run(install, check=True, capture_output=True)
    env = {**os.environ, "PATH": f"{os.environ['PATH']}{os.pathsep}{tmp_path}/env/bin"}
    run = subprocess.run(
        [*RUN_PYTEST, "-v", "orders", "-m", "traefik"], cwd=EXAMPLES, env=env, capture_output=True, text=True
    )
    assert "1 passed" in run.stdout, run.stdout + run.stderr
