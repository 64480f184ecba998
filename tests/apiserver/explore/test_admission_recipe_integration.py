"""The LimitRange of docs/explore-properties.md exposes an operator that replaces pods whose resources were defaulted."""

from __future__ import annotations

import re
import sys

import pytest
from click.testing import Result

from apiserver import LocalCluster
from tests.apiserver.explore.test_docs_integration import ROOT, blocks, run_command
from tests.apiserver.explore.test_docs_integration import activated_environment as activated_environment
from tests.helpers.waiting import WAIT_S

PAGE = (ROOT / "docs/explore-properties.md").read_text()
EXAMPLES = ROOT / "examples/faulty_operators"


def run_recipe(form: str) -> Result:
    [command] = re.findall(r"^    (apiserver explore .*--setup limit-range.yaml.*\n.*)", PAGE, re.M)
    return run_command(command.replace(".py faulty", f".py {form}"), EXAMPLES)


def test_the_page_shows_the_limit_range_of_the_example():
    assert blocks(PAGE, 'yaml title="limit-range.yaml"') == [(EXAMPLES / "limit-range.yaml").read_text()]


@pytest.mark.recorded
def test_the_recipe_fails_for_the_faulty_operator():
    result = run_recipe("faulty")
    assert result.exit_code == 1, result.stdout + result.stderr
    assert "failed: the operator has the property convergence" in result.stdout
    assert re.search(r"create +pods +default/blog", result.stdout)
    assert re.search(r"delete +pods +default/blog", result.stdout)


@pytest.mark.recorded
def test_the_recipe_passes_for_the_corrected_operator():
    result = run_recipe("corrected")
    assert result.exit_code == 0, result.stdout + result.stderr
    assert "passed: the operator has the property convergence" in result.stdout


def test_the_faulty_operator_replaces_its_pod_only_with_the_limit_range(kube: LocalCluster):
    """This test runs live, because a replay would not notice if the LimitRange no longer had an effect."""
    kube.apply(EXAMPLES / "site-crd.yaml")
    with kube.run_operator([sys.executable, str(EXAMPLES / "defaulted_resources.py"), "faulty"]) as operator:
        kube.apply(EXAMPLES / "site.yaml")
        kube.wait("site/blog", "Ready")
        operator.wait_idle()

        kube.apply(EXAMPLES / "limit-range.yaml")
        kube.delete("pod/blog", wait=False)
        seen_uids = set()

        def is_third_pod(pod: dict) -> bool:
            seen_uids.add(pod["metadata"]["uid"])
            return len(seen_uids) >= 3  # the test's own deletion explains only two pods

        kube.wait("pod/blog", is_third_pod, timeout_s=WAIT_S)
