"""Limits the work of the interpreter, which blocks the event loop while it runs.

Work is counted and not timed, so a script has the same result on every host. The unit is the time that a regular
expression needs for one character. Code in this package follows one rule: before it does work that grows with its
input, it pays for that work with `Budget.spend`.

The prices are measured: `python -m tools.measure_shell` prints the generated scripts that get the most CPU time for them.
"""

from __future__ import annotations

ENTRY_COST = 4
"""An entry of a list or a dict that is copied or compared as a whole, such as a variable that a subshell inherits."""
ITEM_COST = 25
"""Something that Python code handles on its own, such as a token, an argument or a part of a word."""
COMMAND_COST = 100
"""A command or a new process, without its words and its variables."""
MAX_COST = 2_500_000
"""The budget of all commands of a pod together, and that of a command of `kubectl exec`.

It is enough for about 2,000 iterations of a loop that counts, prints and sleeps. As each character costs at least one unit,
it also limits the memory.
"""


class LimitError(Exception):
    """Ends a run whose budget is used up."""


class Budget:
    """The work that the interpreter may do. Several runs can share a budget."""

    __slots__ = ("limit", "spent")

    def __init__(self, limit: int = MAX_COST) -> None:
        self.limit = limit
        self.spent = 0

    @property
    def is_used_up(self) -> bool:
        return self.spent >= self.limit

    def spend(self, *, commands: int = 0, items: int = 0, entries: int = 0, characters: int = 0) -> None:
        """Pays for work. If the rest of the budget is too small, it uses up that rest and raises LimitError."""
        self.spent += commands * COMMAND_COST + items * ITEM_COST + entries * ENTRY_COST + characters
        if self.spent > self.limit:
            self.spent = self.limit
            raise LimitError
