"""Gives the tests of real nodes a temporary directory of their own.

It holds the list of the paths that pods must not see, and each container masks all of them when it starts. The list in
the host's temporary directory has the data directories of all other tests, which multiplies the cost of a start.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="session")
def temporary_dir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Unlike `tmp_path`, it is open to the ordinary user, and short enough for the paths of Unix sockets."""
    tmp_path_factory.getbasetemp()  # so that pytest does not choose a directory inside this one
    with tempfile.TemporaryDirectory(prefix="", ignore_cleanup_errors=True) as directory:
        os.chmod(directory, 0o1777)
        yield directory


@pytest.fixture(scope="module", autouse=True)
def use_temporary_dir(temporary_dir: str) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setenv("TMPDIR", temporary_dir)
        monkeypatch.setattr(tempfile, "tempdir", temporary_dir)
        yield
