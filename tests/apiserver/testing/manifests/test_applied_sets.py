"""A suite that alternates between slightly more values of `apply=` than are kept still shares most of them."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.testing.manifests import applied

CYCLES = 6


def test_one_more_set_than_is_kept_is_no_cliff(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(applied, "_shared", {})  # without the sets of other tests
    paths = [tmp_path / f"{number}.yaml" for number in range(applied.MAX_SHARED + 1)]
    for path in paths:
        path.write_text(f"{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a{path.stem}}}}}")
    loaded = [applied.load_applied(path) for path in paths * CYCLES]
    assert len(set(loaded)) < len(loaded) * 2 / 3
