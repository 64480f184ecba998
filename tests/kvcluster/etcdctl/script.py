"""Parses the scripts in scripts/*.txt, which contain etcdctl commands, and removes allowed differences from their output.

    # a comment
    == title | fresh | members=3 | old | xfail: why it does not work with our server yet
    put a 1                        exit code, standard output and standard error are compared
    lease grant 300 => lease       the first id in the output can be used as {lease} in later commands
    txn <<                         the lines up to >> are the standard input
    ...
    >>
    [3] watch a --rev {rev+1}      a command that does not exit by itself: only its first three lines are compared

Variables:

    {rev} {rev+2}                  the store's revision at the start of the script, and after two writes
    {urls} {url0}                  the client URLs of all members, and of the first one
    {m0}                           the id of the first member, which is the leader
    {tmp}                          a temporary directory

All scripts of a file run on the same two servers, a real etcd and ours, unless they have the option `fresh`. When a script
starts, both stores are empty and have the same revision. Scripts with the option `old` also run with etcdctl 3.4. If an `xfail`
script passes, the test fails, so that the marker gets removed.

The scripts contain no commands that etcdctl rejects without asking a server.

The output is compared as text. Ids are replaced by names, in order of appearance: the decimal and the hexadecimal form of an id
get the same name. Times, ports, terms, sizes and indexes are hidden.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from kvcluster import pb

PROTOBUF = {
    "get": pb.RangeResponse, "put": pb.PutResponse, "del": pb.DeleteRangeResponse, "txn": pb.TxnResponse,
    "watch": pb.WatchResponse, "member": pb.MemberListResponse,
}  # fmt: skip
"""By command: the message that `-w protobuf` prints."""


class Step(NamedTuple):
    """A command. lines: how many to compare if it does not exit by itself, or None. capture: a variable for the first id."""

    command: str
    stdin: str = ""
    capture: str = ""
    lines: int | None = None


class Script(NamedTuple):
    title: str
    steps: tuple[Step, ...]
    fresh: bool = False
    members: int = 1
    old: bool = False
    xfail: str = ""


def parse(text: str) -> list[Script]:
    """Parses the text of a file. Raises ValueError for invalid syntax."""
    scripts: list[Script] = []
    steps: list[Step] = []
    lines = iter(text.splitlines())
    for line in lines:
        if line.startswith("=="):
            title, *options = (part.strip() for part in line.strip("= ").split("|"))
            steps = []
            scripts.append(_script(title, options))
        elif line.strip() and not line.startswith("#"):
            steps.append(_step(line, lines))
            scripts[-1] = scripts[-1]._replace(steps=tuple(steps))
    return scripts


def _script(title: str, options: Sequence[str]) -> Script:
    script = Script(title, ())
    for option in options:
        if option in ("fresh", "old"):
            script = script._replace(**{option: True})
        elif option.startswith("members="):
            script = script._replace(members=int(option.removeprefix("members=")), fresh=True)
        elif option.startswith("xfail:"):
            script = script._replace(xfail=option.removeprefix("xfail:").strip())
        else:
            raise ValueError(f"unknown option {option!r} of {title!r}")
    return script


def _step(line: str, following: object) -> Step:
    match = re.fullmatch(r"(?:\[(\d+)\] )?(.*?)( <<)?(?: => (\w+))?", line)
    assert match is not None
    lines, command, here, capture = match.groups()
    stdin: list[str] = []
    if here:
        for text in following:  # type: ignore[attr-defined]
            if text == ">>":
                break
            stdin.append(text + "\n")
        else:
            raise ValueError(f"no >> after {line!r}")
    return Step(command, "".join(stdin), capture or "", int(lines) if lines else None)


def fill(text: str, values: dict[str, str | int]) -> str:
    """Replaces variables such as {name} and {name+2}."""

    def value(match: re.Match[str]) -> str:
        found = values[match[1]]
        return str(int(found) + int(match[2])) if match[2] else str(found)

    return re.sub(r"\{(\w+)([+-]\d+)?\}", value, text)


ID = re.compile(r"(?<![\w.])(?:\d{15,20}|(?=[0-9]*[a-f])[0-9a-f]{13,16})(?![\w.])")
"""Member, cluster and lease ids: long numbers, decimal or hexadecimal."""
HIDDEN = [
    (re.compile(r'"ts":[^,]+,|\b\d{4}-\d\d-\d\dT[\d:.]+Z'), ""),
    (re.compile(r', "stack": "[^"]*"'), ""),
    (re.compile(r'("size":|"totalSize":|"totalKey":)("[^"]*"|\d+)'), r"\1…"),
    (re.compile(r"^[0-9a-f]{1,8}, (\d+), \d+, [\d.]+ [kMG]?B$", re.MULTILINE), r"…, \1, …"),  # snapshot status
    (re.compile(r"^(http.*>), \d+$", re.MULTILINE), r"\1, …"),  # endpoint hashkv
    (re.compile(r'"target":"[^"]*"'), '"target":…'),
    (re.compile(r"0x[0-9a-f]+/"), ""),
    (re.compile(r'("took"\s?:\s?)[^,}]+'), r"\1…"),
    (re.compile(r"\b\d+(\.\d+)?(ms|µs|s)\b(?=( \||$|\"))"), "…"),
    (
        re.compile(
            r'("?(?:raft_term|raftTerm|RaftTerm|RaftIndex|raftIndex|RaftAppliedIndex|raftAppliedIndex)"? ?: ?)\d+'
        ),
        r"\1…",
    ),
    (re.compile(r'("?(?:dbSize|dbSizeInUse|DBSize|DBSizeInUse|hash|Hash)"? ?: ?)\d+'), r"\1…"),
    (re.compile(r'("?(?:version|Version)"? ?: ?)"\d[^"]*"'), r"\1…"),
    (re.compile(r"\b\d+\.\d+\.\d+, [\d.]+ [kMG]?B, (true|false), (true|false), \d+, \d+, \d+"), r"…, \1, \2, …"),
    (
        re.compile(r"\| \d+\.\d+\.\d+ \| [\d.]+ [kMG]?B \| (true|false) \| (true|false) \| \d+ \| \d+ \| \d+"),
        r"| … | \1 | \2 | …",
    ),
    (re.compile(r"remaining\(\d+s\)"), "remaining(…)"),
    (re.compile(r'("ttl":|"TTL" : )\d+'), r"\1…"),
]


INITIAL_CLUSTER = re.compile(r'(ETCD_INITIAL_CLUSTER=")([^"]*)')
"""Lists the members in any order."""


class Normalizer:
    """Removes allowed differences from the output of one server. Remembers the names of its ids."""

    def __init__(self, addresses: Sequence[str], directory: Path) -> None:
        """addresses: host:port of all listeners of the server, in order."""
        self._addresses = addresses
        self._directory = str(directory)
        self._ids: dict[int, str] = {}

    def normalize(self, text: str) -> str:
        """Returns the text without the allowed differences."""
        text = text.replace(self._directory, "{tmp}")
        for number, address in enumerate(self._addresses):
            text = text.replace(address, f"<address {number}>")
        lines = [re.sub(r" {2,}", " ", line.rstrip()) for line in text.splitlines() if not re.fullmatch(r"[+-]+", line)]
        text = "\n".join(lines).partition("goroutine ")[0]  # etcdctl panics on some input: its stack trace differs
        for pattern, word in HIDDEN:
            text = pattern.sub(word, text)
        text = INITIAL_CLUSTER.sub(lambda match: match[1] + ",".join(sorted(match[2].split(","))), text)
        return ID.sub(self._name, text)

    def _name(self, match: re.Match[str]) -> str:
        digits = match[0]
        # After a colon, ids are decimal numbers. Elsewhere they are hexadecimal, so have at most 16 digits.
        is_field = match.string[: match.start()].rstrip().endswith(":")
        value = int(digits) if digits.isdecimal() and (is_field or len(digits) > 16) else int(digits, 16)
        return self._ids.setdefault(value, f"<id {len(self._ids)}>")


def readable(command: list[str], out: bytes) -> str:
    """Returns standard output as text. Protobuf messages are decoded."""
    if "protobuf" in command and out and command[0] in PROTOBUF:
        message = PROTOBUF[command[0]].FromString(out)
        message.header.ClearField("raft_term")
        return str(message)
    return out.decode(errors="backslashreplace")


def first_id(text: str) -> str:
    """Returns the first id in the output of etcdctl."""
    match = ID.search(text)
    assert match is not None, f"no id in {text!r}"
    return match[0]
