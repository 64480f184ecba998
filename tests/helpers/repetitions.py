"""Divides the repetitions of a test, such as its seeds or stores, among `make test`, `make integration` and `make slow`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import pytest
from hypothesis import settings


def integration_after(count: int, values: Iterable[Any]) -> list[Any]:
    """Returns parameters of which `make test` runs the first `count`, and `make integration` the others.

    Each value is one argument of the test: `@pytest.mark.parametrize("seed", integration_after(2, range(20)))`.
    """
    values = list(values)
    return values[:count] + [pytest.param(value, marks=pytest.mark.integration) for value in values[count:]]


def integration_after_rows(count: int, rows: Iterable[Sequence[Any]]) -> list[Any]:
    """Like `integration_after`, for a test with several parameters: each row has one value for each of them."""
    rows = list(rows)
    return rows[:count] + [pytest.param(*row, marks=pytest.mark.integration) for row in rows[count:]]


def slow_after(count: int, values: Iterable[Any]) -> list[Any]:
    """Returns parameters of which CI runs the first `count`, and `make slow` the others."""
    values = list(values)
    return values[:count] + [pytest.param(value, marks=pytest.mark.slow) for value in values[count:]]


def divide_seeds(*, test: int, ci: int, total: int) -> list[Any]:
    """Returns `total` seeds. `make test` runs the first `test` of them, CI the first `ci`, and `make slow` the others."""
    return [*integration_after(test, range(ci)), *slow_after(0, range(ci, total))]


def more_examples(factor: int) -> settings:
    """Returns a decorator with which Hypothesis tries `factor` times the examples of the profile (tests/conftest.py)."""
    return settings(max_examples=factor * settings().max_examples)


def integration_if(is_expensive: Callable[[Any], bool], values: Iterable[Any]) -> list[Any]:
    """Returns parameters of which `make integration` runs the expensive ones, and `make test` the others."""
    return [pytest.param(value, marks=pytest.mark.integration) if is_expensive(value) else value for value in values]
