"""Each recipe of docs/operator-lifecycle.md passes for the example operator, and fails for the bugs that the page names."""

from __future__ import annotations

import re
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.docs.test_snippets import LIFECYCLE_PAGE, ROOT, SNIPPET

TEXT = LIFECYCLE_PAGE.read_text()
CODE = "\n".join(code for language, code in SNIPPET.findall(TEXT) if language == "python")
FAILURES = [
    ("test_uninstall_the_sites_first", "leaks-config-maps", "the ConfigMap was left behind"),
    ("test_uninstall_the_operator_first", "leaves-finalizers", "a finalizer blocks the uninstallation"),
    ("test_upgrade", "skips-old-sites", "the existing Site was not upgraded"),
    ("test_upgrade", "cleans-up-at-each-stop", "the ConfigMap was deleted during the upgrade"),
    ("test_a_graceful_stop_releases_the_lease", "keeps-the-lease", "the Lease is still held"),
    ("test_a_standby_takes_over", "standby-works", "the standby works too"),
    ("test_a_standby_takes_over", "standby-gives-up", "example.com/cleanup"),
]
RECIPES = re.findall(r"^def (test_\w+)", CODE, re.M)


@pytest.fixture
def page(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The names that the page's snippets define."""
    monkeypatch.chdir(ROOT)
    names: dict[str, Any] = {}
    exec(compile(CODE, LIFECYCLE_PAGE.name, "exec"), names)
    return names


def test_each_recipe_and_each_bug_of_the_page_is_tested():
    assert {recipe for recipe, _, _ in FAILURES} == set(RECIPES)
    assert {bug for _, bug, _ in FAILURES} == set(re.findall(r"--bug=([\w-]+)", TEXT))


@pytest.mark.parametrize("recipe", RECIPES)
def test_a_recipe_passes_for_the_correct_operator(kube: LocalCluster, page: dict[str, Any], recipe: str):
    page[recipe](kube)


@pytest.mark.parametrize(("recipe", "bug", "message"), FAILURES)
def test_a_recipe_fails_for_an_operator_with_the_bug(
    kube: LocalCluster, page: dict[str, Any], recipe: str, bug: str, message: str
):
    page["OPERATOR"].append(f"--bug={bug}")
    page["TAKEOVER_S"] = 3  # still more than the 2 s after which a correct standby tries again
    with pytest.raises((AssertionError, TimeoutError), match=message):
        page[recipe](kube)
