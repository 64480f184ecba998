"""The connections whose last attempt has failed, for the failure report. No I/O."""

from __future__ import annotations

from kvcluster.support.wording import and_more

MAX_FAILURES = 1000
"""The pairs of a client and a destination that are kept. One more replaces the pair that has failed longest ago."""
MAX_LINES = 40
"""The pairs that a report shows. It counts the others."""


class Attempts:
    """One record for each control plane. It outlasts the network, which ends with its last process."""

    def __init__(self) -> None:
        self._failures: dict[tuple[str, str], tuple[str, int]] = {}  # the cause and the count; the newest is last
        self._notes: dict[str, None] = {}

    def record_failure(self, client: str, destination: str, cause: str) -> None:
        _, count = self._failures.pop((client, destination), ("", 0))
        self._failures[client, destination] = cause, count + 1
        if len(self._failures) > MAX_FAILURES:
            del self._failures[next(iter(self._failures))]

    def record_success(self, client: str, destination: str) -> None:
        self._failures.pop((client, destination), None)

    def has_failed(self, client: str, destination: str) -> bool:
        return (client, destination) in self._failures

    def add_note(self, sentence: str) -> None:
        """Adds a sentence on what the network lacks in this cluster."""
        self._notes[sentence] = None

    def describe(self) -> str:
        """Returns the part of a failure report; "" if there is nothing to say."""
        lines = list(self._notes)
        if self._failures:
            lines.append("Connections that failed, and have not succeeded since:")
        for (client, destination), (cause, count) in sorted(list(self._failures.items())[-MAX_LINES:]):
            lines.append(f"  {client} to {destination}: {cause}{f' ({count} times)' if count > 1 else ''}")
        if len(self._failures) > MAX_LINES:
            lines.append(f"  … {and_more(len(self._failures) - MAX_LINES)}, which failed earlier")
        return "\n".join(lines)
