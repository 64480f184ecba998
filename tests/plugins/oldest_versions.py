"""The pytest plugin of `make test-oldest`, which tests with the oldest bcrypt and click that pyproject.toml accepts."""

import functools
import importlib.metadata
import sys
import tomllib
from contextlib import contextmanager

import pytest
from click.testing import CliRunner, Result

ISOLATION = CliRunner.isolation


@contextmanager
def isolate_with_unbuffered_stderr(*arguments, **keywords):
    """The CliRunner of click 8.1 reads stderr without flushing it."""
    with ISOLATION(*arguments, **keywords) as streams:
        sys.stderr.reconfigure(write_through=True)
        yield streams


def pytest_configure(config: pytest.Config) -> None:
    dependencies = tomllib.loads((config.rootpath / "pyproject.toml").read_text())["project"]["dependencies"]
    for name in ("bcrypt", "click"):
        version = importlib.metadata.version(name)
        if not any(dependency.startswith(f"{name}>={version},") for dependency in dependencies):
            raise pytest.UsageError(f"{name} {version} is not the oldest version that pyproject.toml accepts")

    # The tests are written for the CliRunner of click 8.2, whose result has each stream by itself, and both in `output`.
    patches = pytest.MonkeyPatch()
    patches.setattr(CliRunner, "__init__", functools.partialmethod(CliRunner.__init__, mix_stderr=False))
    patches.setattr(CliRunner, "isolation", isolate_with_unbuffered_stderr)
    patches.setattr(Result, "output", property(lambda result: result.stdout + result.stderr))
    config.add_cleanup(patches.undo)
