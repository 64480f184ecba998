"""The limits that decide which records of a store are cold (tiering.py)."""

from __future__ import annotations

from typing import NamedTuple


class TierLimits(NamedTuple):
    """Sizes of the hot and the cold tier. Clients cannot observe them, so they may differ between members.

    Attributes:
        min_keys: A store with at most this many live keys demotes none. The base records of a snapshot become cold
            only if it has more records and revisions than this.
        hot_revisions: The records of this many of the newest revisions stay hot, because watchers still read them.
        slab_records: The number of records at which a slab is full: about a millisecond of work.
        min_slab_records: Fewer records than this stay hot, because a slab has costs of its own.
        leaf_keys: The maximum number of keys in a leaf of the cold index. A larger leaf is split.
    """

    # Below it, the tiers would save less than 14 MB (270 bytes for each key), and slow down changes. The allocator keeps
    # the memory of these keys, so a higher value costs large stores more (decision 0039).
    min_keys: int = 50_000
    # The two blocks of the history that may still have events (history.py).
    hot_revisions: int = 2048
    slab_records: int = 512
    min_slab_records: int = 16
    # Half of the 256 values of a key's fingerprint. Larger leaves have more false matches, and take longer to sort.
    leaf_keys: int = 128


DEFAULT_LIMITS = TierLimits()
