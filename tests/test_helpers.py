"""The helpers that all tests share: ports and the timeout."""

from __future__ import annotations

import runpy
import subprocess
import sys

import pytest

from tests import waiting
from tests.ports import free_ports


def test_no_other_process_gets_a_port_on_which_nobody_listens_yet():
    (port,) = free_ports(1)
    code = f"from tests.ports import reserve; print(reserve({port}))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"


def test_a_variable_shortens_the_timeout(monkeypatch):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", "7")
    assert runpy.run_path(waiting.__file__)["WAIT_S"] == 7


@pytest.mark.parametrize("setting", ["0", "-1", "1.5", "10s"])
def test_a_bad_timeout_is_rejected(monkeypatch, setting):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", setting)
    with pytest.raises(ValueError, match=f"KVCLUSTER_TEST_WAIT_S must be a positive .*, not '{setting}'"):
        runpy.run_path(waiting.__file__)
