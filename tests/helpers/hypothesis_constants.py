"""Keeps Hypothesis from collecting the constants in our modules as examples."""

import importlib
from contextlib import suppress


def ignore_local_constants() -> None:
    """Saves every worker 7 s in a fresh clone, and keeps the examples of a seed the same when our code changes.

    Hypothesis has no setting for this, so a private function is replaced. If that moves, the tests only start later.
    """
    with suppress(ImportError):
        importlib.import_module("hypothesis.internal.conjecture.providers").is_local_module_file = lambda path: False
