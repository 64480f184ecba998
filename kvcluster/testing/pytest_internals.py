"""Everything that the fixtures use of pytest although pytest does not document it (decision 0040).

Every run of pytest loads this module. It has no assertions: PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import pytest


class PytestInternals:
    """The only code that touches private attributes of pytest.

    A `fixturedef` is pytest's definition of a fixture, as its hooks receive it. Several fixtures can have the same name, but
    each has its own definition. tests/kvcluster/testing/test_pytest_internals.py has a test for each method.
    """

    @staticmethod
    def disable_rewriting(plugins: Any, packages: Sequence[str]) -> None:
        """Disables the rewriting of assertions in these packages, to save time. It must run before any conftest.py.

        pytest registers all packages of a plugin's distribution for rewriting, which takes four times as long as importing
        them. No public API undoes that. If these attributes change, the first test is only slower.
        """
        with suppress(AttributeError, TypeError):
            plugins.rewrite_hook._must_rewrite.difference_update(packages)

    @staticmethod
    def find_request(test: pytest.Item) -> pytest.FixtureRequest | None:
        """Returns the request of a test, even if the test has no argument `request`. Items of some plugins have none."""
        return getattr(test, "_request", None) or None

    @staticmethod
    def list_fixturedefs(test: pytest.Item, name: str) -> Sequence[Any]:
        """Returns the fixtures of this name that a test declares, directly or not. Each overrides those before it."""
        fixturedefs: Sequence[Any] = getattr(getattr(test, "_fixtureinfo", None), "name2fixturedefs", {}).get(name, ())
        return fixturedefs

    @staticmethod
    def find_used_fixturedef(request: Any, name: str) -> object | None:
        """Returns the fixture that this name has given to the request's test; None if it has not got one yet."""
        fixturedef: object | None = request._fixture_defs.get(name)
        return fixturedef

    @staticmethod
    def is_builtin(fixturedef: Any) -> bool:
        """Returns whether a fixture is one of pytest's own, such as `tmp_path`."""
        return module_of(fixturedef).startswith("_pytest.")

    @staticmethod
    def tear_down(fixturedef: Any, request: pytest.FixtureRequest) -> None:
        """Tears a fixture down before the end of its scope. The next test that needs the fixture sets it up again."""
        fixturedef.finish(request)

    @staticmethod
    def follow_requests(request: Any, on_request: Callable[[str], None]) -> None:
        """Calls `on_request` with the name of each fixture that `request.getfixturevalue` is about to return.

        pytest calls no hook if that fixture is already set up. So this replaces the method of the request.
        """
        get_value = request.getfixturevalue

        def getfixturevalue(argname: str) -> Any:
            __tracebackhide__ = True
            value = get_value(argname)
            on_request(argname)
            return value

        request.getfixturevalue = getfixturevalue


def module_of(fixturedef: Any) -> str:
    """Returns the name of the module that defines a fixture, or ""."""
    return getattr(fixturedef.func, "__module__", None) or ""
