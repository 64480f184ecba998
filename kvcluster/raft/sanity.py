"""Validates messages from other members before Raft handles them.

Checks that depend on this member's own state are in step.py.
"""

from __future__ import annotations

from typing import Final

from kvcluster.raft.confstate import build_conf_state
from kvcluster.raft.types import Message, MessageType

MAX_NUMBER: Final = 1 << 62
"""Limit on terms and indexes. Members continue counting from received values, and must be able to encode the results."""


def check_message(m: Message) -> None:
    """Checks that a decoded message is plausible. Call it before `RawNode.step` for messages from the network.

    Raises:
        ValueError: It has impossible numbers, entries out of sequence, or an empty snapshot.
    """
    # In TRANSFER_LEADER, `index` holds a member ID.
    is_possible = m.term < MAX_NUMBER > m.log_term and m.commit < MAX_NUMBER > m.reject_hint
    if not is_possible or (m.index >= MAX_NUMBER and m.type is not MessageType.TRANSFER_LEADER):
        raise ValueError("impossible term or index")
    if m.type is MessageType.APP:
        _check_sequence(m)
    if m.snapshot is not None:
        if not 0 < m.snapshot.index < MAX_NUMBER or not 0 < m.snapshot.term <= m.term:
            raise ValueError("the snapshot has an impossible index or term")
        if build_conf_state(*m.snapshot.conf_state) != m.snapshot.conf_state:
            raise ValueError("the snapshot has unsorted members")


def _check_sequence(m: Message) -> None:
    """Raises ValueError unless the indexes are consecutive and the terms never decrease (Raft 5.3)."""
    last_index, last_term = m.index, m.log_term
    for term, index, _, _ in m.entries:
        last_index += 1
        if index != last_index or not last_term <= term <= m.term:
            raise ValueError(f"entry {index} of term {term} is out of sequence")
        last_term = term
