"""Snapshots, backups and restarts need little memory besides that of the store (decision 0049)."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvcluster.apply import State
from kvcluster.lease import Lessor
from kvcluster.member.backup import Backup
from kvcluster.member.snapshot import StateDecoder, begin_snapshot, encode_state, load_state
from kvcluster.mvcc import Image, Store
from kvcluster.wal import DirFiles
from kvcluster.watch import WatchHub
from tests.helpers.repetitions import integration_after
from tests.kvcluster.member.network import Network, put

SHAPES = {"large values": (400, 400, 20_000), "few keys": (4000, 10, 400), "many keys": (4000, 4000, 1000)}
"""The number of writes and of keys, and the size of the values."""


def peak_bytes(action: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        action()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def build_state(writes: int = 0, keys: int = 0, value_bytes: int = 0) -> State:
    store = Store()
    for number in range(writes):
        store.put(b"k%d" % (number % keys), bytes(value_bytes))
    return State(store, Lessor(), WatchHub(store))


def build_image(state: State) -> Image:
    encoder = begin_snapshot(state)
    while encoder.step(10):
        pass
    encoder.close()
    return encoder.image()


@pytest.mark.parametrize("shape", SHAPES)
def test_a_snapshot_is_no_copy_of_the_store(shape: str):
    state = build_state(*SHAPES[shape])
    assert peak_bytes(lambda: sum(map(len, build_image(state).chunks()))) < state.store.size_bytes / 4


@pytest.mark.parametrize("shape", integration_after(1, SHAPES))
def test_a_backup_is_no_copy_of_the_store(shape: str):
    state = build_state(*SHAPES[shape])
    state.store.compact(state.store.revision // 2)

    def download() -> None:
        backup = Backup(state, 1, 1)
        while backup.step(10):
            backup.chunks.clear()

    assert peak_bytes(download) < state.store.size_bytes / 4


def test_a_backup_releases_its_records_in_steps():
    state = build_state(100, 100, 1)
    state.store.compact(50)
    state.store.finish_compaction()
    records = [state.store.get(b"k%d" % number) for number in range(100)]
    own_references = sum(map(sys.getrefcount, records))
    backup = Backup(state, 1, 1)
    while backup.step(10):
        pass
    backup.close()
    del backup

    for held in range(100, -1, -1):
        assert sum(map(sys.getrefcount, records)) == own_references + held
        state.store.compact_step(1)


def test_a_loaded_store_compresses_its_old_versions():
    image = build_image(build_state(2000, 10, 10_000))
    assert peak_bytes(lambda: load_state(build_state(), image.chunks())) < image.size_bytes / 2


def test_the_decoder_can_wait_at_every_byte():
    state = build_state(100, 90, 3)
    state.lessor.grant(7, 60)
    state.lessor.attach(b"k1", 7)
    state.store.compact(50)

    def trickle() -> Iterator[bytes | None]:
        for byte in b"".join(build_image(state).chunks()):
            yield None
            yield bytes([byte])

    decoder = StateDecoder(trickle())
    while decoder.step(5):
        pass
    loaded = build_state()
    decoder.adopt_into(loaded)
    assert encode_state(loaded) == encode_state(state)


@pytest.mark.parametrize("has_snapshot", integration_after(1, [False, True]))
def test_a_restart_does_not_hold_its_files_in_memory(tmp_path: Path, has_snapshot: bool):
    network = Network(1)
    host = network.hosts[1]
    host.disk = files = DirFiles(tmp_path, is_synced=False)
    host.restart()
    member = network.settle()
    for number in range(300):
        put(member, b"k%d" % number, b"v" * 100_000)
        network.pump()
    if has_snapshot:
        member.log.snapshot_now()
        host.storage.save_snapshot()

    def restart() -> None:
        host.restart()
        network.settle()

    assert peak_bytes(restart) < 1.25 * member.store.size_bytes
    assert host.member.store.hash() == member.store.hash()
    files.close()
