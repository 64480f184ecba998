"""`make conformance` can unpack a suite with each version of Python that we support."""

from __future__ import annotations

import tarfile
from pathlib import Path

from tests.conformance.fetch import unpack_sdist


def test_the_top_directory_of_an_sdist_becomes_the_source_directory(tmp_path: Path):
    with tarfile.open(tmp_path / "client-1.0.tar.gz", "w:gz") as sdist:
        sdist.add(__file__, "client-1.0/tests/test_client.py")
    unpack_sdist(tmp_path)
    assert (tmp_path / "source/tests/test_client.py").read_bytes() == Path(__file__).read_bytes()
