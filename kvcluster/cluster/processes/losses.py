"""Where the data of a cluster of processes is, and what is lost when its members exit. It decides from values.

A member in memory loses its copy of the data and its vote when it exits. Only a quorum of the other voters can replace it.
A paused member has lost nothing. A learner has a copy, but no vote.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple


class Storage(Enum):
    """What holds the data of a cluster."""

    MEMORY = auto()
    DATA_DIR = auto()
    STATE_DIR = auto()
    """A directory in the state directory, which `down` deletes."""
    MISSING_DIR = auto()
    """The cluster has a data directory, but that was deleted, or its disk is not mounted."""
    UNKNOWN = auto()
    """The record is unreadable, and no process tells."""


class DataLocation(NamedTuple):
    """Where the data of a cluster is.

    Attributes:
        data_dir: None for MEMORY and UNKNOWN.
        is_running: Whether any member runs.
    """

    storage: Storage
    data_dir: Path | None
    is_running: bool

    @property
    def survives_down(self) -> bool:
        """Whether the data is known to outlast `down`."""
        return self.storage is Storage.DATA_DIR

    def describe(self) -> str:
        """Returns a clause about the cluster, such as "its data is in memory"."""
        match self.storage:
            case Storage.MEMORY if self.is_running:
                return "its data is in memory"
            case Storage.MEMORY:
                return "its data was in memory, and is lost"
            case Storage.DATA_DIR:
                return f"its data is in {self.data_dir}"
            case Storage.STATE_DIR:
                return f"its data is in {self.data_dir}, which `down` deletes"
            case Storage.MISSING_DIR if self.is_running:
                return f"its data is only in memory, because its data directory {self.data_dir} is missing"
            case Storage.MISSING_DIR:
                return f"its data directory {self.data_dir} is missing"
            case Storage.UNKNOWN:
                return "it is not known where its data is"

    def describe_after_down(self) -> str:
        """Like `describe`, when `down` has stopped the cluster that had this location."""
        match self.storage:
            case Storage.DATA_DIR:
                return f"its data stays in {self.data_dir}"
            case Storage.STATE_DIR:
                return "its data was in that directory, and is lost"
            case Storage.MISSING_DIR if self.is_running:
                return f"its data is lost, because its data directory {self.data_dir} is missing"
            case Storage.UNKNOWN:
                return "its data is lost, unless it had a data directory"
            case _:
                return self._replace(is_running=False).describe()


class Copy(NamedTuple):
    """One member's copy of the data.

    Attributes:
        exists: Whether the member runs, even if it is paused, or has its data on disk.
        is_learner: None if no member could tell.
    """

    exists: bool
    is_learner: bool | None = False


class Loss(Enum):
    """What a cluster has lost for good."""

    NOTHING = auto()
    MAYBE_QUORUM = auto()
    """It depends on which members are learners."""
    QUORUM = auto()
    """A copy of the data is left, but the cluster will never accept a write again."""
    DATA = auto()


def find_loss(copies: Sequence[Copy]) -> Loss:
    """Returns what a cluster has lost. `copies` has an item for each member."""
    if not any(copy.exists for copy in copies):
        return Loss.DATA
    voters = [copy for copy in copies if copy.is_learner is False]
    unknown = [copy for copy in copies if copy.is_learner is None]
    best_case = voters + [copy for copy in unknown if copy.exists]
    worst_case = voters + [copy for copy in unknown if not copy.exists]
    if not _has_quorum(best_case):
        return Loss.QUORUM
    if not _has_quorum(worst_case):
        return Loss.MAYBE_QUORUM
    return Loss.NOTHING


def _has_quorum(voters: Sequence[Copy]) -> bool:
    return sum(1 for voter in voters if voter.exists) > len(voters) // 2
