"""Finds a part of the writes that keeps failing while the others succeed, such as those of one namespace. It is pure.

The totals of a run hide such a part, and its watchers are due no events, so no other check would notice it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from kvcluster.bench.claims import MAX_CHANCE, MIN_FINAL_ERRORS
from kvcluster.bench.engine.history import APPLIED, WriteLog
from kvcluster.bench.measurements import PartialOutage
from kvcluster.bench.model import Model


def find_partial_outage(model: Model, logs: Sequence[tuple[int, WriteLog]]) -> PartialOutage | None:
    """Returns the part with the most failed writes after its last success, unless chance explains them.

    Args:
        model: The model of the test.
        logs: The measured writes of each worker, with the index of its entry in `model.writers`.
    """
    has_parts = len(model.writers) * model.data.kind_count * model.data.namespaces > 1
    if not has_parts or all(min(log.revisions, default=APPLIED) >= APPLIED for _, log in logs):
        return None
    writes = []
    for entry, log in logs:
        for stamp, key, revision in zip(log.stamps, log.keys, log.revisions, strict=True):
            writes.append((stamp, entry, key, revision < APPLIED))

    # Go back from the end of the run to the last success of each part.
    working: set[str] = set()
    final_errors: Counter[str] = Counter()
    chances: dict[str, float] = {}
    all_errors = 0
    for count, (_, entry, key, has_failed) in enumerate(sorted(writes, reverse=True), start=1):
        parts = _name_parts(model, entry, key)
        if not has_failed:
            working.update(parts)
            continue
        all_errors += 1
        for part in parts:
            if part in working:
                continue
            final_errors[part] += 1
            errors = final_errors[part]
            # How often the other writes of that time have failed. Laplace's rule keeps a few successes from giving 0.
            share = (all_errors - errors + 1) / (count - errors + 2)
            if count > all_errors:  # otherwise the outage is one of the whole server
                chances[part] = share**errors

    part_count = len(working.union(final_errors))  # each part is a further opportunity for bad luck
    for part, errors in final_errors.most_common():
        if errors >= MIN_FINAL_ERRORS and chances.get(part, 1.0) * part_count < MAX_CHANCE:
            return PartialOutage(part=part, errors=errors)
    return None


def _name_parts(model: Model, entry: int, key: int) -> list[str]:
    """Returns the parts to which a write belongs, in the form of `PartialOutage.part`."""
    data = model.data
    parts = []
    if data.kind_count > 1:
        kind = data.kinds[key % data.kind_count]
        name = kind if isinstance(kind, str) else kind.get("kind")
        parts.append(f"of {name}")
    if data.namespaces > 1:
        parts.append(f"in namespace number {data.find_part(key, data.namespaces)}")
    if len(parts) > 1:  # a quota, for example, limits one kind in one namespace
        parts.append(" ".join(parts))
    if len(model.writers) > 1:
        parts.append(f"of writers[{entry}]")
    return parts
