"""An environment variable sets the timeout that all tests share."""

from __future__ import annotations

import runpy

import pytest

from tests.helpers import waiting


def test_a_variable_shortens_the_timeout(monkeypatch):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", "7")
    assert runpy.run_path(waiting.__file__)["WAIT_S"] == 7


@pytest.mark.parametrize("setting", ["0", "-1", "1.5", "10s"])
def test_a_bad_timeout_is_rejected(monkeypatch, setting):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", setting)
    with pytest.raises(ValueError, match=f"KVCLUSTER_TEST_WAIT_S must be a positive .*, not '{setting}'"):
        runpy.run_path(waiting.__file__)
