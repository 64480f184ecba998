"""The decision which cluster a command means, and the messages that name a cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.cli.targets import Candidates, Origin, Target, choose_target, describe_stop, explain_how_to_stop
from kvcluster.cluster import ClusterError
from kvcluster.cluster.processes.losses import DataLocation, Storage

DEFAULT = Target(Origin.BACKGROUND, Path("/shop/kubeconfig"), Path("/state"), "http://a", 1, is_in_memory=True)
DEFAULT_BY_FILE = DEFAULT._replace(addresses_file=Path("/tmp/addresses.json"))
EMPTY = Target(Origin.BACKGROUND, state_dir=Path("/state"), is_running=False)
SECOND = Target(Origin.BACKGROUND, Path("/shop/kubeconfig-2"), Path("/second"), "http://b", 2, Path("/data"))
FOREGROUND = Target(Origin.FOREGROUND, Path("/shop/kubeconfig-3"), None, "http://c", 3, is_in_memory=True)
RUN = Target(Origin.RUN, Path("/tmp/kubeconfig"), None, "http://d", 4, is_in_memory=True)
REAL = Target(Origin.OTHER, Path("/production"))

CHOICES = {
    "a flag wins": (Candidates(DEFAULT, [REAL], RUN, SECOND, [FOREGROUND], "unsafe"), REAL),
    "a flag wins even without a cluster": (Candidates(DEFAULT, [EMPTY], RUN, SECOND), EMPTY),
    "both flags may name one cluster": (Candidates(EMPTY, [DEFAULT_BY_FILE, DEFAULT]), DEFAULT_BY_FILE),
    "then the enclosing run": (Candidates(DEFAULT, [], RUN, SECOND, [FOREGROUND], "unsafe"), RUN),
    "then KUBECONFIG": (Candidates(DEFAULT, [], None, SECOND, [FOREGROUND], "unsafe"), SECOND),
    "then the default state directory": (Candidates(DEFAULT), DEFAULT),
    "or this directory": (Candidates(EMPTY, local=[FOREGROUND]), FOREGROUND),
    "also with another state directory": (Candidates(EMPTY, local=[SECOND]), SECOND),
    "a cluster in both places counts once": (Candidates(DEFAULT, local=[DEFAULT_BY_FILE]), DEFAULT_BY_FILE),
    "without a cluster, the default state directory": (Candidates(EMPTY), EMPTY),
}
REJECTIONS = {
    "one in each place": (Candidates(DEFAULT, local=[FOREGROUND]), "kubeconfig-3 .*http://c.*\n.*--state-dir /state "),
    "two in this directory": (Candidates(EMPTY, local=[SECOND, FOREGROUND]), "/second .*in /data\n.*--kubeconfig "),
    "one in both places, and another": (Candidates(DEFAULT, local=[DEFAULT_BY_FILE, SECOND]), "^2 clusters"),
    "flags that disagree": (Candidates(DEFAULT, [SECOND, DEFAULT]), "omit one of them"),
    "a place that cannot be examined": (Candidates(DEFAULT, problem="unsafe"), "unsafe"),
}


@pytest.mark.parametrize(("candidates", "chosen"), CHOICES.values(), ids=list(CHOICES))
def test_the_first_rule_that_applies_decides(candidates: Candidates, chosen: Target):
    assert choose_target(candidates) == chosen


@pytest.mark.parametrize(("candidates", "message"), REJECTIONS.values(), ids=list(REJECTIONS))
def test_a_command_never_guesses(candidates: Candidates, message: str):
    with pytest.raises(ClusterError, match=message):
        choose_target(candidates)


@pytest.mark.parametrize(
    ("target", "storage", "was_running", "ending"),
    [
        (
            DEFAULT,
            Storage.MEMORY,
            True,
            "stopped the cluster at http://a (state directory /state); its data was in memory, and is lost",
        ),
        (DEFAULT, Storage.MEMORY, False, "had already exited; its data was in memory, and is lost"),
        (SECOND, Storage.DATA_DIR, True, "(state directory /second); its data stays in /data"),
        (SECOND, Storage.MISSING_DIR, True, "its data is lost, because its data directory /data is missing"),
        (EMPTY, Storage.UNKNOWN, True, "its data is lost, unless it had a data directory"),
    ],
)
def test_down_says_what_became_of_the_data(target: Target, storage: Storage, was_running: bool, ending: str):
    data = DataLocation(storage, target.data_dir, was_running)
    assert describe_stop(target, data, was_running=was_running).endswith(ending)


@pytest.mark.parametrize(
    ("target", "ending"),
    [
        (FOREGROUND, "in memory only, runs in the foreground; stop it with Ctrl-C in its terminal, or with: kill 3"),
        (RUN, "stops when the command of that `run` exits"),
        (SECOND._replace(state_dir=None), "has lost its state directory; stop it with: kill 2"),
        (REAL, "(kubeconfig /production) is not a running cluster of `apiserver up`, so `down` does not stop it"),
    ],
)
def test_down_says_how_to_stop_a_cluster_without_a_state_directory(target: Target, ending: str):
    assert explain_how_to_stop(target).endswith(ending)
