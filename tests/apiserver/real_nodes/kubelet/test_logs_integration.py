"""Reading and rotating the log files of containers."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import LoopClock
from apiserver.nodes.reports.log_query import LogQuery
from apiserver.real_nodes.kubelet.log_files import read_log, rotate
from tests.helpers.waiting import WAIT_S

LINES = b"""\
2026-01-31T09:30:00.1Z stdout F one
2026-01-31T09:30:01.2Z stderr F two
2026-01-31T09:30:02.3Z stdout P thr
2026-01-31T09:30:02.4Z stdout F ee
"""


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "0.log"
    path.write_bytes(LINES)
    return path


async def read(path, *, chunk_bytes: int = 1000, **options) -> bytes:
    chunks = read_log(path, LogQuery(**options), LoopClock(), lambda: False, chunk_bytes)
    return b"".join([piece async for piece in chunks])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({}, b"one\ntwo\nthree\n"),
        (
            {"timestamps": True, "tail": 3},
            b"2026-01-31T09:30:01.200000000Z two\n2026-01-31T09:30:02.300000000Z three\n",
        ),
        ({"tail": 0}, b""),
        ({"tail": 99}, b"one\ntwo\nthree\n"),
        ({"stream": "stderr"}, b"two\n"),
        ({"since_s": 1769851801.0}, b"two\nthree\n"),
        ({"limit_bytes": 6}, b"one\ntw"),
    ],
)
async def test_options_select_lines(path, options, text):
    assert await read(path, **options) == text


@pytest.mark.parametrize("size", [1, 7, 64])
async def test_the_last_lines_are_found_by_reading_chunks_from_the_end(path, size):
    assert await read(path, tail=3, chunk_bytes=size) == b"two\nthree\n"


async def test_a_follower_receives_new_lines_until_the_container_exits(path):
    running = [True]
    following = read_log(path, LogQuery(follow=True), LoopClock(), lambda: running[0])
    assert await anext(following) == b"one\ntwo\nthree\n"
    with path.open("ab") as file:
        file.write(b"2026-01-31T09:30:03Z stdout F four\n")
    assert await anext(following) == b"four\n"
    assert rotate(path, "now", max_bytes=10)
    path.write_bytes(b"2026-01-31T09:30:04Z stdout F five\n")
    assert await anext(following) == b"five\n"
    running[0] = False
    async with asyncio.timeout(WAIT_S):
        assert [piece async for piece in following] == []


def test_only_the_newest_rotated_files_are_kept(path):
    assert not rotate(path, "0")
    for number in range(9):
        assert rotate(path, str(number), max_bytes=10)
        path.write_bytes(LINES)
    assert sorted(each.name for each in path.parent.iterdir()) == ["0.log", "0.log.5", "0.log.6", "0.log.7", "0.log.8"]
