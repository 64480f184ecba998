"""Runs the etcdctl commands in scripts/*.txt on a real etcd 3.5.1 and on our server: output and exit codes must be the same.

script.py describes the scripts. All of them run with etcdctl 3.5. If the system has another etcdctl, such as Debian's 3.4,
they run with it, too. `make test` runs etcdctl in test_commands.py.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from tests.kvcluster.etcdctl.conftest import find_etcdctls
from tests.kvcluster.etcdctl.script import Normalizer, Script, parse
from tests.kvcluster.etcdctl.sides import KINDS, Player, Side, run_script, serving, wait_ready

DIR = Path(__file__).parent / "scripts"
BINARIES = find_etcdctls()


def cases() -> Iterator[object]:
    """Returns the parameters (script, label of the etcdctl) of the test."""
    for file in sorted(DIR.glob("*.txt")):
        for script in parse(file.read_text()):
            for label in BINARIES if script.old else ["bundled"]:
                marks = [pytest.mark.xfail(reason=script.xfail, strict=True)] if script.xfail else []
                yield pytest.param(script, label, id=f"{file.stem}: {script.title} ({label})", marks=marks)


@contextlib.contextmanager
def both_sides(members: int, directory: Path) -> Iterator[list[Side]]:
    """Runs a real etcd and our server, each with so many members."""
    with contextlib.ExitStack() as stack:
        sides = [stack.enter_context(serving(kind, members, directory)) for kind in KINDS]
        for side in sides:
            wait_ready(BINARIES["bundled"], side)
        yield sides


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Sequence[Side]]]:
    """Returns the servers for all scripts without the option `fresh`."""
    with contextlib.ExitStack() as stack:
        sides: list[Side] = []

        def start() -> Sequence[Side]:
            if not sides:
                sides.extend(stack.enter_context(both_sides(1, tmp_path_factory.mktemp("shared"))))
            return sides

        yield start


@pytest.mark.parametrize(("script", "label"), list(cases()))
def test_output_and_exit_codes_equal_those_of_etcd(
    script: Script, label: str, shared: Callable[[], Sequence[Side]], tmp_path: Path
) -> None:
    with contextlib.ExitStack() as stack:
        sides = stack.enter_context(both_sides(script.members, tmp_path)) if script.fresh else shared()
        players = []
        for side in sides:
            directory = tmp_path / f"{side.kind}-files"
            directory.mkdir()
            players.append(Player(BINARIES[label], side, directory))
        etcd, ours = asyncio.run(run_script(script, players))
    assert ours == etcd


def test_decimal_and_hexadecimal_ids_get_the_same_name(tmp_path: Path) -> None:
    small = 1_234_567_890_123_456  # has 16 digits, like a hexadecimal id
    text = f'{{"cluster_id":{small}}}\n"ClusterID" : {small}\nadded to cluster {small:x}'
    expected = '{"cluster_id":<id 0>}\n"ClusterID" : <id 0>\nadded to cluster <id 0>'
    assert Normalizer([], tmp_path).normalize(text) == expected
