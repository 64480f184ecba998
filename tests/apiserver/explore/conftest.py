"""Gives each test with the marker `recorded` its recordings. See recordings/files.py."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.apiserver.explore.recordings.files import name_recording, recorded_explorations


@pytest.fixture(autouse=True)
def recordings(request: pytest.FixtureRequest) -> Iterator[None]:
    if request.node.get_closest_marker("recorded") is None:
        yield
        return
    with recorded_explorations(name_recording(request.path, request.node.name)):
        yield
