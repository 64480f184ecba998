"""Gives each test with the marker `recorded` its recordings (see recordings/files.py), and shortens live explorations."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver.explore.running import references
from tests.apiserver.explore.recordings.files import name_recording, recorded_explorations


@pytest.fixture(autouse=True)
def recordings(request: pytest.FixtureRequest) -> Iterator[None]:
    if request.node.get_closest_marker("recorded") is None:
        yield
        return
    with recorded_explorations(name_recording(request.path, request.node.name)):
        yield


@pytest.fixture
def one_reference(monkeypatch: pytest.MonkeyPatch) -> None:
    """Saves two live runs. It suits an operator that does the same in each run, so that there is nothing to learn."""
    monkeypatch.setattr(references, "REFERENCES", 1)
