"""Reads the lifetime of each command from the table in docs/command-rules.md."""

from __future__ import annotations

import re
from pathlib import Path

from kvcluster.cli.signals import Lifetime

PAGE = Path(__file__).resolve().parents[2] / "docs/command-rules.md"
ROW = re.compile(r"^\| `([\w ]+)` \| (finite|endless|wrapper) \| (.*) \|$", re.M)


def read_lifetimes() -> dict[str, Lifetime]:
    """Returns the lifetimes by lines such as "kvcluster status --watch", for an output that is no terminal."""
    lifetimes = {}
    for program, lifetime, cell in ROW.findall(PAGE.read_text()):
        commands, _, _ = cell.partition("in a terminal")
        for command in re.findall(r"`([^`]+)`", commands):
            assert f"{program} {command}" not in lifetimes
            lifetimes[f"{program} {command}"] = Lifetime(lifetime)
    return lifetimes


LIFETIMES = read_lifetimes()
