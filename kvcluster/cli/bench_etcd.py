"""Translates the command lines of etcd's `benchmark` tool, from 3.2 to 3.7, into those of `kvcluster bench`.

Each of its commands and flags runs, or is rejected with the nearest equivalent. None is ignored.

Upstream: etcd's tools/benchmark/cmd.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import click

from kvcluster.errors import ConfigError
from kvcluster.support.configuration.go_flags import GO_BOOLEANS

COMMANDS = {"txn-put": ["txn", "--mode=put"], "lease-keepalive": ["lease"]}
"""etcd's commands that have another name here."""
FLAGS = {
    "--put-rate": "--rate",
    "--watchers-per-stream": "--watch-per-stream",
    "--prevkv": "--prev-kv",
    "--limit": "--range-limit",
    "watch-latency --total": "--put-total",
}
"""etcd's flags that have another name here. A command before the flag restricts an entry to that command."""
REJECTED_COMMANDS = {
    "txn-mixed": "`kvcluster bench mixed --read-ratio F`, where F is R / (1 + R) for --rw-ratio R",
    "stm": "`kvcluster bench txn --mode cas`",
    "watch-get": "`kvcluster bench watch --scenario old-revision --watchers N`",
    "mvcc": "`kvcluster bench put`, which needs a running server",
}
"""The nearest equivalent of each."""
REJECTED_FLAGS = {
    "--precise": "--json FILE, which has all digits",
    "--sample": "--csv FILE, which has a row for each second",
    "--report-perfdash": "--json FILE",
    "--dial-timeout": "--timeout SECONDS, for responses",
    "--auto-sync-interval": "--endpoints with all members",
    "--compact-interval": "the server's --auto-compaction-retention",
    "--compact-index-delta": "the server's --auto-compaction-mode revision",
    "--check-hashkv": "`etcdctl endpoint hashkv --cluster` after the run",
    "--stream": "`range KEY END`, which reads the range in one response",
    "--paginate": "`range KEY END --limit 10000`, which reads the first page",
    "--watched-key-total": "--watched key --watched-keys N",
    "watch --key-space-size": "--watched-keys N",
    "watch --sequential-keys": "--watched-keys N, which are always written in order",
    "watch --total": "--watchers N, or --put-total N",
    "mixed --rw-ratio": "--read-ratio F, where F is R / (1 + R)",
}
"""The nearest equivalent of each."""
PREFIX_EQUIVALENT = "`range KEY END`, such as `range foo fop` for the prefix foo; --prefix=foo writes keys under foo"
"""etcd's `range --prefix foo` only reads, and ours would write under foo. So only the form with "=" is ours."""
REJECTED_SWITCHES = frozenset(
    {"--precise", "--sample", "--report-perfdash", "--check-hashkv", "--stream", "--paginate"}
)
"""The rejected flags that take no value."""


class _Flag(NamedTuple):
    name: str
    value: str | None

    def __str__(self) -> str:
        return self.name if self.value is None else f"{self.name}={self.value}"


def translate(bench: click.Group, arguments: list[str]) -> list[str]:
    """Returns the arguments of `bench` with our names, and with the command first: etcd's flags may precede it.

    Raises:
        ConfigError: A command or a flag has no equivalent.
    """
    switches = {"--help", *REJECTED_SWITCHES, *_find_switches(bench)}
    words, flags = _split(arguments, switches)
    group = [words.pop(0)] if words[:1] == ["sweep"] else []
    if not words or words[0] == "compare":
        return arguments
    if equivalent := REJECTED_COMMANDS.get(words[0]):
        raise ConfigError(f"etcd's `benchmark {words[0]}` is not supported; the nearest equivalent is {equivalent}")
    command, *implied = COMMANDS.get(words[0], words[:1])
    flags = [flag._replace(name=_look_up(FLAGS, command, flag) or flag.name) for flag in flags]
    flags = _resolve_booleans(flags, switches)
    _reject_flags(command, flags, has_prefix_switch=not {"--prefix", "--prefix=true"}.isdisjoint(arguments))
    if not group:  # in a sweep, each --endpoints is a curve
        flags = _join_endpoints(flags)
    positional = words[1:]
    if any(word.startswith("-") for word in positional):
        return [*group, command, *implied, *map(str, flags), "--", *positional]
    return [
        *group,
        command,
        *positional,
        *implied,
        *map(str, flags),
    ]  # a last flag without its value takes none of them


def _find_switches(group: click.Group) -> Iterator[str]:
    for command in group.commands.values():
        yield from (option.opts[0] for option in command.params if isinstance(option, click.Option) and option.is_flag)


def _split(arguments: list[str], switches: set[str]) -> tuple[list[str], list[_Flag]]:
    """Separates the command and its positional arguments from the flags."""
    words: list[str] = []
    flags: list[_Flag] = []
    rest = arguments[::-1]
    while rest:
        argument = rest.pop()
        name, equals, value = argument.partition("=")
        if argument == "--":
            return words + rest[::-1], flags
        if not argument.startswith("-"):
            words.append(argument)
        elif equals:
            flags.append(_Flag(name, value))
        elif FLAGS.get(name, name) in switches or not rest or (name == "--prefix" and rest[-1].startswith("--")):
            flags.append(_Flag(name, None))
        else:
            flags.append(_Flag(name, rest.pop()))
    return words, flags


def _look_up(table: Mapping[str, str], command: str, flag: _Flag) -> str | None:
    return table.get(f"{command} {flag.name}") or table.get(flag.name)


def _resolve_booleans(flags: list[_Flag], switches: set[str]) -> list[_Flag]:
    """Turns --switch=true into --switch. --switch=false removes it, with its earlier occurrences."""
    resolved: list[_Flag] = []
    for flag in flags:
        if flag.name not in switches or flag.value not in GO_BOOLEANS:
            resolved.append(flag)
        elif GO_BOOLEANS[flag.value]:
            resolved.append(_Flag(flag.name, None))
        else:
            resolved = [earlier for earlier in resolved if earlier.name != flag.name]
    return resolved


def _reject_flags(command: str, flags: list[_Flag], *, has_prefix_switch: bool) -> None:
    """Names all rejected flags at once, so that one correction is enough."""
    equivalents = {flag.name: _look_up(REJECTED_FLAGS, command, flag) for flag in flags}
    if command == "range" and has_prefix_switch:
        equivalents["--prefix"] = PREFIX_EQUIVALENT
    if rejected := [
        f"etcd's {name} is not supported; the nearest equivalent is {equivalent}"
        for name, equivalent in equivalents.items()
        if equivalent
    ]:
        raise ConfigError(". ".join(rejected))


def _join_endpoints(flags: list[_Flag]) -> list[_Flag]:
    """In etcd's tool, a repeated --endpoints adds to the list."""
    given = [flag for flag in flags if flag.name == "--endpoints" and flag.value is not None]
    if len(given) < 2:
        return flags
    joined = _Flag("--endpoints", ",".join(str(flag.value) for flag in given))
    return [joined, *(flag for flag in flags if flag not in given)]
