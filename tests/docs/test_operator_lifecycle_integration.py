"""Each recipe of docs/operator-lifecycle.md passes for the example operator, and fails for the bugs that the page names."""

from __future__ import annotations

import re
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.testing.operator import tenancy
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.docs.test_snippets import LIFECYCLE_PAGE, ROOT, SNIPPET
from tests.helpers.waiting import WAIT_S

TEXT = LIFECYCLE_PAGE.read_text()
CODE = "\n".join(code for language, code in SNIPPET.findall(TEXT) if language == "python")
FAILURES = [
    ("test_uninstall_the_sites_first", "leaks-config-maps", "the ConfigMap was left behind"),
    ("test_uninstall_the_operator_first", "leaves-finalizers", "a finalizer blocks the uninstallation"),
    ("test_upgrade", "version-2-crashes", "version 2 cannot read its configuration"),
    ("test_upgrade", "skips-old-sites", "the existing Site was not upgraded"),
    ("test_upgrade", "cleans-up-at-each-stop", "the ConfigMap was deleted during the upgrade"),
    ("test_an_upgrade_restarts_no_managed_pod", "version-in-pod-template", "the upgrade restarted the Site's pods"),
    ("test_a_graceful_stop_releases_the_lease", "keeps-the-lease", "the Lease is still held"),
    ("test_a_standby_takes_over", "standby-works", "the standby works too"),
    ("test_a_standby_takes_over", "standby-gives-up", "example.com/cleanup"),
    ("test_a_standby_takes_over_from_a_lost_node", "ignores-expiry", "leases?/operator"),
]
PRECAUTIONS = [
    ("test_another_node_fails", 'kube.node("node-1").cordon()', 'kube.node("node-0").cordon()', "node-1"),
    ("test_the_only_node_fails", 'kube.scale("deployment/operator", 0)', "", "node-0"),
]
"""The recipes that keep the operator off a node: the line that does so, a replacement that does not, and the node."""
HANGING_ROLLOUT_BUG = "only-the-leader-is-ready"
RECIPES = re.findall(r"^def (test_\w+)", CODE, re.M)


def load(code: str) -> dict[str, Any]:
    """Returns the names that the snippets define."""
    names: dict[str, Any] = {}
    exec(compile(code, LIFECYCLE_PAGE.name, "exec"), names)
    return names


def case(recipe: str, *values: str) -> Any:
    """Returns parameters that carry the recipe's markers, so that `kube` is the cluster that the page asks for."""
    return pytest.param(recipe, *values, marks=getattr(load(CODE)[recipe], "pytestmark", []))


@pytest.fixture(autouse=True)
def in_the_checkout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)


def test_each_recipe_and_each_bug_of_the_page_is_tested():
    assert {row[0] for row in [*FAILURES, *PRECAUTIONS]} == set(RECIPES)
    assert {HANGING_ROLLOUT_BUG, *(bug for _, bug, _ in FAILURES)} == set(re.findall(r"--bug=([\w-]+)", TEXT))


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("recipe", [case(recipe) for recipe in RECIPES])
def test_a_recipe_passes_for_the_correct_operator(kube: LocalCluster, recipe: str):
    load(CODE)[recipe](kube)


@pytest.mark.parametrize(("recipe", "bug", "message"), [case(*row) for row in FAILURES])
def test_a_recipe_fails_for_an_operator_with_the_bug(kube: LocalCluster, recipe: str, bug: str, message: str):
    page = load(CODE)
    page["OPERATOR"].append(f"--bug={bug}")
    page["TAKEOVER_S"] = 3  # still more than the 2 s after which a correct standby tries again
    page["EXPIRY_S"] = 3  # a correct standby needs the 2 s of the Lease, and up to 0.5 s until it tries again
    with pytest.raises((AssertionError, TimeoutError), match=message):
        page[recipe](kube)


@pytest.mark.kube(time="manual")  # so that `settle` does not wait for the deadline of the rollout
def test_the_upgrade_recipe_fails_if_only_the_leader_is_ready(
    kube: LocalCluster, namespaces: None, monkeypatch: pytest.MonkeyPatch
):
    # `settle` returns when the new process has been probed, or when a correct rollout is complete. So the recipe's own wait
    # can be short on any machine.
    monkeypatch.setattr(tenancy, "PROBE_WAIT_S", 0.0)
    wait = 'kube.wait(f"pod/{old_pod}", "deleted", timeout_s=ROLLOUT_S)'
    assert wait in CODE
    page = load(CODE.replace(wait, f"kube.settle(timeout_s={WAIT_S}); {wait}"))
    page["OPERATOR"].append(f"--bug={HANGING_ROLLOUT_BUG}")
    page["ROLLOUT_S"] = 0.1
    with pytest.raises(TimeoutError, match=r"(?s)readiness probe.*503"):
        page["test_upgrade"](kube)


@pytest.mark.filterwarnings("ignore:.*without an operator")
@pytest.mark.parametrize(("recipe", "precaution", "replacement", "node"), [case(*row) for row in PRECAUTIONS])
def test_without_its_precaution_a_recipe_loses_the_operator(
    kube: LocalCluster, recipe: str, precaution: str, replacement: str, node: str
):
    page = load(CODE.replace(precaution, replacement))
    with pytest.raises(RuntimeError, match=f"{node} .*failed"):
        page[recipe](kube)
