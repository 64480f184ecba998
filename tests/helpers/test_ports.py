"""A free port stays reserved for the test that asked for it."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.helpers.ports import free_ports


@pytest.mark.integration
def test_no_other_process_gets_a_port_on_which_nobody_listens_yet():
    (port,) = free_ports(1)
    code = f"from tests.helpers.ports import reserve; print(reserve({port}))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"
