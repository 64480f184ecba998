"""An embedded cluster leaves its host process as it found it, and a stopped one is freed.

The tests run host_process.py, because they need a process that has not imported our packages yet.
"""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import weakref
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.real_nodes.runtimes.requirements import missing_packages
from kvcluster import Cluster

MAX_GROWTH_BYTES = 10_000
UNCHANGED = {"while running": [], "after the stop": [], "is freed": True}


def run_script(*arguments: str) -> str:
    command = [sys.executable, str(Path(__file__).with_name("host_process.py")), *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


@pytest.mark.parametrize("name", ["LocalCluster", "AsyncLocalCluster", "Cluster", "AsyncCluster"])
def test_a_cluster_changes_no_setting_of_its_process(name: str):
    assert json.loads(run_script("state", name)) == UNCHANGED


@pytest.mark.skipif(bool(missing_packages("process")), reason="real nodes need more packages")
def test_real_nodes_change_no_setting_of_their_process():
    assert json.loads(run_script("state", "LocalCluster", "process")) == UNCHANGED


def test_a_server_with_a_data_directory_changes_no_setting_of_its_process(tmp_path: Path):
    assert json.loads(run_script("server", str(tmp_path))) == UNCHANGED


@pytest.mark.usefixtures("small_heap")
def test_reference_cycles_of_the_host_are_collected_while_a_cluster_runs():
    class Cycle:
        def __init__(self) -> None:
            self.itself = self

    cycle = Cycle()
    reference = weakref.ref(cycle)
    with LocalCluster():
        del cycle
        gc.collect()
        assert reference() is None


@pytest.mark.parametrize("make", [LocalCluster, Cluster])
def test_tune_gc_tunes_the_collector_until_the_cluster_stops(make: type[LocalCluster | Cluster]):
    before = gc.get_threshold(), list(gc.callbacks)
    with make(tune_gc=True):
        assert gc.get_threshold() != before[0] and gc.get_freeze_count() > 0
    assert (gc.get_threshold(), gc.callbacks) == before and gc.get_freeze_count() == 0


def test_stopped_clusters_leave_no_objects_behind():
    """The cheap variant of the next test: it counts objects, because the size of a process varies by megabytes."""
    assert int(run_script("objects", "10")) <= 0


@pytest.mark.slow(of="test_stopped_clusters_leave_no_objects_behind")
@pytest.mark.timeout(900)
def test_memory_stays_level_over_1000_clusters():
    growth_bytes = int(run_script("growth", "1000"))
    print(f"{growth_bytes} bytes for each cluster")
    assert growth_bytes < MAX_GROWTH_BYTES
