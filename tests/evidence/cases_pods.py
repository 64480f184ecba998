"""The cases for the rules for simulated pods, and the faults of nodes and devices."""

from __future__ import annotations

from collections.abc import Callable

ALWAYS_ACT: dict[Callable[..., object], str] = {}
"""The faults that need no case without an effect, each with the reason."""
NOT_FAULTS: set[Callable[..., object]] = set()
"""The other public methods of these classes: commands, queries, and the ends of faults."""
