"""Long work as a generator that can be paused after each step. The store and the API server each have their own budgets.

The generator handles a bounded part of the work, and yields what that has cost. Whoever runs it adds up the costs, and
returns to the event loop when a budget is spent. kvcluster/steps.py has an example.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeVar

T = TypeVar("T")

Steps = Generator[int, None, T]
"""A generator that yields the cost of each step, and returns a T. One unit of cost is one byte that is encoded or hashed."""


def finish[T](steps: Steps[T]) -> T:
    """Runs all steps without a pause, and returns the result. It is for small work, and for callers without an event loop."""
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        return stop.value
