"""The tests of `kvcluster bench` use a fixture of the tests of the other commands."""

from tests.kvcluster.cli.conftest import run_invalid

__all__ = ["run_invalid"]
