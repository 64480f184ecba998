"""The table of lifetimes in docs/command-rules.md has every command, and agrees with what the commands declare."""

from __future__ import annotations

from collections.abc import Iterator

import click
import pytest

from apiserver.cli.app import app as apiserver_app
from apiserver.cli.kind.commands import kind
from kvcluster.cli.app import app as kvcluster_app
from kvcluster.cli.signals import Lifetime
from tests.commands.table import LIFETIMES


def walk(line: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    is_group = isinstance(command, click.Group)
    if not is_group or (command.invoke_without_command and line != "kind"):  # `kind` alone prints its help
        yield line, command
    for name, subcommand in command.commands.items() if is_group else ():
        if not subcommand.hidden:
            yield from walk(f"{line} {name}", subcommand)


COMMANDS = dict([*walk("kvcluster", kvcluster_app), *walk("apiserver", apiserver_app), *walk("kind", kind)])


def find_lifetime(line: str) -> Lifetime:
    name, _, flag = line.partition(" --")
    context = COMMANDS[name].make_context(name, [f"--{flag}"] if flag else [], resilient_parsing=True)
    return COMMANDS[name].find_lifetime(context)


def test_the_table_has_each_command_and_no_other():
    assert {line for line in LIFETIMES if " --" not in line} == set(COMMANDS)


def test_each_command_declares_the_lifetime_of_the_table():
    declared = {line: Lifetime.FINITE if line.startswith("kind ") else find_lifetime(line) for line in LIFETIMES}
    assert declared == LIFETIMES


def test_top_is_endless_in_a_terminal(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("rich.console.Console.is_terminal", True)
    assert find_lifetime("apiserver top") is Lifetime.ENDLESS
