"""Parses and formats the completion indexes of Indexed Jobs, such as "1,3-5,7".

Upstream: pkg/controller/job/indexed_job_utils.go.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.objects import api

COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"
FAILURE_COUNT = "batch.kubernetes.io/job-index-failure-count"
IGNORED_FAILURE_COUNT = "batch.kubernetes.io/job-index-ignored-failure-count"
MAX_INDEXES = 1_000_000
"""Indexes are expanded into a set, so an interval of billions would exhaust the memory. Higher ones are ignored."""


def index_of(pod: api.Pod) -> int | None:
    """Returns the pod's completion index, or None if it is missing or invalid."""
    return _annotated_number(pod, COMPLETION_INDEX)


def parse_intervals(value: str, completions: int) -> list[range]:
    """Returns the intervals in a string such as "1,3-5", cut off at `completions`. Invalid and empty ones are left out."""
    intervals = []
    for interval in value.split(","):
        first, dash, last = interval.partition("-")
        start, end = _number(first), _number(last if dash else first)
        if start is not None and end is not None and start <= end and start < completions:
            intervals.append(range(start, min(end + 1, completions)))
    return intervals


def parse_indexes(value: str, completions: int) -> set[int]:
    """Returns the indexes in a string such as "1,3-5" that are below `completions`. Invalid intervals are ignored."""
    indexes: set[int] = set()
    for interval in parse_intervals(value, min(completions, MAX_INDEXES)):
        indexes.update(interval)
    return indexes


def format_indexes(indexes: Iterable[int]) -> str:
    """Formats indexes as in "1,2,4-6". As upstream, three or more consecutive numbers become a range."""
    intervals: list[str] = []
    run: list[int] = []

    def flush() -> None:
        intervals.extend([f"{run[0]}-{run[-1]}"] if len(run) > 2 else map(str, run))
        run.clear()

    for index in sorted(indexes):
        if run and index != run[-1] + 1:
            flush()
        run.append(index)
    flush()
    return ",".join(intervals)


def failure_count(pod: api.Pod, annotation: str = FAILURE_COUNT) -> int:
    """Returns the number of earlier failures of the pod's index, from an annotation."""
    return _annotated_number(pod, annotation) or 0


def _annotated_number(pod: api.Pod, annotation: str) -> int | None:
    return _number((pod["metadata"].get("annotations") or {}).get(annotation, ""))


def _number(value: str) -> int | None:
    """Returns None unless the text is a number of at most ten digits, which every int32 is."""
    return int(value) if value.isascii() and value.isdigit() and len(value) <= 10 else None
