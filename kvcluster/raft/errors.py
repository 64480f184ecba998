"""The errors of the Raft package. A method that raises one of them has changed nothing.

They are independent of kvcluster.errors, so that the package can be used alone; the member translates them.

Upstream: ErrProposalDropped in raft.go, and the errors in storage.go.
"""

from __future__ import annotations


class RaftError(Exception):
    """Base class of all errors that kvcluster.raft raises on purpose, except ValueError for invalid arguments and bytes."""


class ProposalDropped(RaftError):
    """The proposal was not appended and will never be committed: no leader, a transfer in progress, or a limit was reached."""


class StepRejected(RaftError):
    """No correct member would send the received message to this member. The error message says why."""


class LogLost(StepRejected):
    """A received message proves that some member has lost persisted entries or votes.

    The error message describes the evidence. This member must stop, because its responses may differ from those of its
    peers.
    """


class LogCompacted(RaftError):
    """The requested entry has been compacted: only the snapshot contains it."""


class LogUnavailable(RaftError):
    """The requested entry is above the last index."""


class SnapshotUnavailable(RaftError):
    """The storage has no snapshot to return now; the caller retries later."""
