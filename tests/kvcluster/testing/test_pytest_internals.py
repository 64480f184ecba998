"""pytest still has the private attributes that the plugin uses. If one of these tests fails, adapt `PytestInternals`."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from kvcluster.testing.pytest_internals import PytestInternals, module_of


def changed(attribute: str) -> str:
    return f"pytest {pytest.__version__} has changed {attribute}; adapt kvcluster/testing/pytest_internals.py"


@pytest.fixture
def events() -> Iterator[list[str]]:
    events = ["setup"]
    yield events
    events.append("teardown")


def test_rewriting_can_be_disabled_for_a_package(pytestconfig: pytest.Config):
    pytest.register_assert_rewrite("a_package_that_is_never_imported")
    hook = getattr(pytestconfig.pluginmanager, "rewrite_hook", None)
    packages = getattr(hook, "_must_rewrite", ())
    assert "a_package_that_is_never_imported" in packages, changed("rewrite_hook._must_rewrite")
    PytestInternals.disable_rewriting(pytestconfig.pluginmanager, ["a_package_that_is_never_imported"])
    assert "a_package_that_is_never_imported" not in packages, changed("rewrite_hook._must_rewrite")


def test_the_plugin_works_without_that_shortcut():
    PytestInternals.disable_rewriting(SimpleNamespace(), ["kvcluster"])


def test_a_test_has_its_request(request: pytest.FixtureRequest):
    assert PytestInternals.find_request(request.node) is request, changed("Function._request")


class TestOverriddenFixture:
    @pytest.fixture
    def events(self, events: list[str]) -> list[str]:
        return events

    def test_the_overriding_fixture_is_the_last(self, request: pytest.FixtureRequest, events: list[str]):
        fixturedefs = PytestInternals.list_fixturedefs(request.node, "events")
        arguments = [fixturedef.argnames for fixturedef in fixturedefs]
        assert arguments == [(), ("events",)], changed("Function._fixtureinfo.name2fixturedefs")


def test_a_request_knows_the_fixtures_that_it_has_got(request: pytest.FixtureRequest):
    assert hasattr(request, "_fixture_defs"), changed("FixtureRequest._fixture_defs")
    assert PytestInternals.find_used_fixturedef(request, "events") is None, changed("FixtureRequest._fixture_defs")
    request.getfixturevalue("events")
    fixturedef = PytestInternals.find_used_fixturedef(request, "events")
    assert fixturedef is not None and module_of(fixturedef) == __name__, changed("FixtureRequest._fixture_defs")


@pytest.mark.usefixtures("monkeypatch", "events")
def test_the_fixtures_of_pytest_are_recognized(request: pytest.FixtureRequest):
    for name, is_builtin in (("monkeypatch", True), ("events", False)):
        fixturedef = PytestInternals.find_used_fixturedef(request, name)
        assert PytestInternals.is_builtin(fixturedef) == is_builtin, changed("the modules of its fixtures")


def test_a_fixture_can_be_torn_down_early(request: pytest.FixtureRequest, events: list[str]):
    fixturedef = PytestInternals.find_used_fixturedef(request, "events")
    assert hasattr(fixturedef, "finish"), changed("FixtureDef.finish")
    PytestInternals.tear_down(fixturedef, request)
    assert events == ["setup", "teardown"], changed("FixtureDef.finish")


def test_a_request_for_a_fixture_that_is_set_up_can_be_followed(request: pytest.FixtureRequest, events: list[str]):
    names: list[str] = []
    PytestInternals.follow_requests(request, names.append)
    assert request.getfixturevalue("events") is events
    assert names == ["events"], changed("FixtureRequest.getfixturevalue")
