"""Counts the operator's requests during one step of a run, and detects a hot loop: requests that repeat without a backoff."""

from __future__ import annotations

from collections import Counter

from apiserver.explore.running.experiment import Activity, Experiment
from apiserver.server.interception import ROUTINE_RESOURCES, LoggedRequest
from apiserver.testing.operator.idleness import ClientHistory
from apiserver.testing.operator.samples import ClientSample
from apiserver.testing.operator.writes import REJECTIONS, is_write

HOT_REQUESTS = 500
"""A step is a hot loop if its requests exceed ten times those of a whole reference by more than this number.

Restarts and retries with a backoff stay far below that number, and a loop without a backoff reaches it within seconds.
"""
HOT_WRITES = 200
"""Without a reference for a step, so many writes of one object are a hot loop. A rollout of 50 pods needs fewer."""


class StepLog:
    """The operator's requests since the last checkpoint.

    Attributes:
        began_s: When the step began, on the clock of the run.
        requests: The requests.
        rejected: The writes of all clients that validation, admission or RBAC has rejected.
        counts: The numbers of the requests by verb and resource, as in `Activity`.
        pause_s: The longest time for which the operator was quiet before one of the counted requests.
        last_pause_s: The time for which the operator was quiet before the latest counted request.
        requests_during_fault: How many were sent until the end of a lasting fault, which can cause any number.
    """

    def __init__(self, operator: ClientHistory) -> None:
        self.began_s = operator.now_s
        self.requests: list[LoggedRequest] = []
        self.rejected: list[LoggedRequest] = []
        self.counts: Counter[tuple[str, str]] = Counter()
        self.pause_s = 0.0
        self.last_pause_s = 0.0
        self.requests_during_fault = 0
        self._operator = operator
        self._updates_by_path: Counter[str] = Counter()
        self._longest_quiet_s = 0.0  # since the last of those requests, or the last change
        self._changes = operator.changes

    def add(self, sample: ClientSample, quiet_s: float) -> bool:
        """Takes the requests of a sample, and returns whether `counts` has grown.

        Args:
            sample: The sample, which the operator's history has already taken.
            quiet_s: How long the operator had been quiet at the previous sample.
        """
        # The last sample before a request may find the operator awake already, for example in a TLS handshake.
        self._longest_quiet_s = max(self._longest_quiet_s, quiet_s)
        has_grown = False
        for request in sample.requests:
            if request.status in REJECTIONS and is_write(request):
                self.rejected.append(request)
            if not sample.is_own(request):
                continue
            self.requests.append(request)
            if request.verb == "watch" or request.resource in ("", *ROUTINE_RESOURCES):
                continue
            self.counts[request.verb, request.resource_path] += 1
            has_grown = True
            if _is_update(request):
                self._updates_by_path[request.path] += 1

        if has_grown:
            self.last_pause_s = self._longest_quiet_s
            self.pause_s = max(self.pause_s, self.last_pause_s)
        if has_grown or self._operator.changes != self._changes:
            self._longest_quiet_s = 0.0
            self._changes = self._operator.changes
        return has_grown

    def forget_pauses(self) -> None:
        """Restarts the step's clock, and forgets the pauses so far. The requests so far are kept."""
        self.began_s = self._operator.now_s
        self.pause_s = self._longest_quiet_s = 0.0

    def is_hot(self, experiment: Experiment, usual: Activity | None) -> bool:
        """Returns whether the requests are a hot loop. `usual` is what the references do in this step, if they have it."""
        if usual is None:
            return experiment.is_derived and self._has_hot_object
        requests = len(self.requests) - self.requests_during_fault
        return not usual.is_polling and requests > 10 * experiment.profile.requests + HOT_REQUESTS

    @property
    def _has_hot_object(self) -> bool:
        return max(self._updates_by_path.values(), default=0) > HOT_WRITES


def _is_update(request: LoggedRequest) -> bool:
    """Returns whether a request writes to an existing object.

    Creates do not count toward a hot object, since all creates of one resource have the same path.
    """
    return is_write(request) and request.verb != "create"
