"""The report about an etcd cluster after a test has failed. This module does not import pytest.

The report states outcomes, and blames none of them: a failed compare is how a lock works, and an empty range is how a
client polls. It never says that something did not happen, because its records are bounded. It shows no values.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from heapq import nlargest
from itertools import groupby
from typing import TYPE_CHECKING

from kvcluster.apply import outcomes as facts
from kvcluster.cluster.in_process.request_log import COLUMNS
from kvcluster.cluster.in_process.request_matching import KeyRange
from kvcluster.cluster.shortcuts import to_string
from kvcluster.harness.failures import Failure
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.prefixes import find_common_prefix
from kvcluster.support.terminal import align, sanitize_line
from kvcluster.support.wording import and_more, join_first

if TYPE_CHECKING:
    from kvcluster.cluster import Cluster
    from kvcluster.cluster.in_process.evidence import Evidence, ManualClock

MAX_KEYS, MAX_REQUESTS = 100, 8
"""The maximum numbers of keys and of rows of requests in a failure report, so that it fits on one screen."""
MAX_OUTCOMES, MAX_LEASES = 14, 3
"""The maximum numbers of outcomes and of live leases. With their headings, they fit into the first 25 lines."""
MAX_VERBOSE_REQUESTS = 100
"""The maximum number of rows of requests with `pytest -vv`, which lifts the other limits."""
MAX_SEARCHED_KEYS = 2000
"""The number of keys among which a similar one is sought."""
MAX_COMPARED_KEYS, MAX_COMPARED_CHARS = 20, 300
"""The number and the length of the keys that difflib gets for one outcome. Its time is quadratic in the length."""
MIN_SIMILARITY = 0.8
"""The least ratio of difflib for a similar key. It admits one wrong letter in five, but not `/a/x` for `/b/y`."""
TARGETS = ("version", "create_revision", "mod_revision", "value", "lease")
OPERATORS = ("==", ">", "<", "!=")
"""The names of the enums Compare.target and Compare.result, by number."""
LEASE_ENDS = {
    facts.LeaseEnd.REVOKED: "was revoked",
    facts.LeaseEnd.EXPIRED: "expired",
    facts.LeaseEnd.FORCED: "expired through etcd.expire()",
}


def describe_etcd(etcd: Cluster, failure: Failure) -> str:
    """Returns the outcomes of a cluster's requests, the state of a manual clock, the keys, and the last requests."""
    evidence = etcd._read_evidence()  # first, because reading the keys can have an outcome too
    try:
        keys = etcd.keys()
        key_line = "Keys: " + (join_first(keys, len(keys) if failure.is_verbose else MAX_KEYS) or "none")
    except STORE_ERRORS as error:  # it has no leader, for example
        keys = []
        key_line = f"The keys cannot be read: {error}"
    lines = _describe_outcomes(evidence, keys, failure)
    if evidence.clock is not None:
        lines += _describe_clock(evidence.clock)
    lines.append(key_line)
    lines += _describe_requests(evidence, MAX_VERBOSE_REQUESTS if failure.is_verbose else MAX_REQUESTS)
    return "\n".join(map(sanitize_line, lines))  # a key may contain a newline


# -- outcomes -----------------------------------------------------------------------------------------------------------


def _describe_outcomes(evidence: Evidence, keys: list[str], failure: Failure) -> list[str]:
    if not evidence.outcomes:
        return []
    ranked = _rank(evidence.outcomes, failure)
    shown = sorted(ranked[:MAX_OUTCOMES], key=lambda outcome: outcome.kind)
    if failure.is_verbose:
        shown += ranked[MAX_OUTCOMES:]

    lines = ["Outcomes (each may be intended):"]
    at_least = ""
    if evidence.dropped_outcomes:
        lines.append(f"  … the record dropped {evidence.dropped_outcomes} of the earlier outcomes")
        at_least = "at least "
    for outcome in shown:
        line = "  " + _describe_outcome(outcome, keys)
        if outcome.times > 1:
            line += f" ({at_least}{outcome.times} times)"
        lines.append(line)
    if len(shown) < len(ranked):
        lines.append(f"  … {and_more(len(ranked) - len(shown))}; pytest -vv shows them")
    return lines


def _rank(outcomes: list[facts.Outcome], failure: Failure) -> list[facts.Outcome]:
    """Sorts outcomes so that the kinds take turns, and a frequent kind hides no other.

    Within a kind, those whose keys occur in the error or in the test come first, and otherwise the newest.
    """
    text = f"{failure.message}\n{failure.source}"

    def is_unmentioned(outcome: facts.Outcome) -> bool:
        return not any(key and to_string(key) in text for key in _list_keys(outcome))

    seen: Counter[facts.OutcomeKind] = Counter()
    with_turns = []
    for outcome in sorted(outcomes, key=is_unmentioned):
        with_turns.append((seen[outcome.kind], outcome))
        seen[outcome.kind] += 1
    with_turns.sort(key=lambda pair: pair[0])
    return [outcome for _, outcome in with_turns]


def _list_keys(outcome: facts.Outcome) -> Sequence[bytes]:
    match outcome.details:
        case facts.EndedLease(lease):
            return lease.keys
        case facts.MissingLease():
            return []
    return [outcome.details.key]


def _describe_outcome(outcome: facts.Outcome, keys: list[str]) -> str:
    match outcome.details:
        case facts.CompactedWatch(key, range_end, revision, compacted_revision):
            return (
                f"Watch {KeyRange(key, range_end)} was canceled: it needed revision {revision}, "
                f"but the history was compacted up to revision {compacted_revision}"
            )
        case facts.EndedLease(lease, end):
            text = f"Lease {lease.id} (TTL {lease.ttl_s} s) {LEASE_ENDS[end]}"
            if not lease.key_count:
                return f"{text}; it had no keys"
            return f"{text}, which deleted {_describe_lease_keys(lease)}"
        case facts.DetachedKey(key, id):
            return f"Put {to_string(key)} named no lease, which detached the key from lease {id}"
        case facts.MissingLease(method, id):
            return f"{method} of lease {id}: lease not found (expired, revoked or never granted)"
        case facts.Rejection() as rejection:
            return _describe_rejection(rejection)
        case facts.FailedCompare() as compare:
            return _describe_compare(compare, keys)
        case facts.NoMatch(key, range_end, revision):
            asked = KeyRange(key, range_end)
            if outcome.kind is facts.OutcomeKind.EMPTY_DELETE:
                return f"DeleteRange {asked} deleted nothing: no key matched{_describe_near_keys(asked, keys)}"
            at_revision = f" at revision {revision}" if revision > 0 else ""
            return f"Range {asked}{at_revision} was empty: no key matched{_describe_near_keys(asked, keys)}"
    raise AssertionError(f"an outcome of the kind {outcome.kind.name} has no description")


def _describe_lease_keys(lease: facts.LeaseSummary) -> str:
    return join_first([to_string(key) for key in lease.keys], len(lease.keys), total=lease.key_count)


def _describe_rejection(rejection: facts.Rejection) -> str:
    words = [rejection.method]
    if rejection.key:
        words.append(str(KeyRange(rejection.key, rejection.range_end)))
    if rejection.revision:
        words.append(f"at revision {rejection.revision}")
    if rejection.lease:
        words.append(f"with lease {rejection.lease}")
    return f"{' '.join(words)} was rejected: {rejection.message}"


def _describe_compare(compare: facts.FailedCompare, keys: list[str]) -> str:
    asked = KeyRange(compare.key, compare.range_end)
    target = TARGETS[compare.target] if 0 <= compare.target < len(TARGETS) else f"target {compare.target}"
    operand = "(not shown)" if compare.expected is None else compare.expected
    # An unknown operator is always true, so it cannot be here.
    text = f"Txn: the compare {target}({asked}) {OPERATORS[compare.result]} {operand} failed"
    if compare.exists is False:
        return f"{text}: the key did not exist{_describe_near_keys(asked, keys)}"
    if compare.actual is not None:
        return f"{text}: the key existed, and its {target} was {compare.actual}"
    return text


def _describe_near_keys(asked: KeyRange, keys: list[str]) -> str:
    """Returns a clause about the present keys that a request could have meant; "" if there are none."""
    name = to_string(asked.key)
    if not asked.end:
        if name in keys:
            return "; the key exists now"
        if longer := [key for key in keys if key.startswith(name)]:
            return f"; it named one key, not a prefix, and now there is {join_first(longer, 2)}"
    elif inside := [key for key in keys if key >= name and (asked.end == b"\0" or key < to_string(asked.end))]:
        return f"; the range now has {join_first(inside, 2)}"

    # A prefix is compared with the beginning of each key. Slashes at the ends and the case are typical mistakes.
    wanted = name.strip("/").lower()
    candidates: dict[str, str] = {}
    for key in keys[:MAX_SEARCHED_KEYS]:
        plain = key.strip("/").lower()
        candidates.setdefault(plain[: len(wanted)] if asked.end else plain, key)
    if similar := _find_similar(wanted, candidates):
        return f"; a similar key is {candidates[similar]}"
    for key in keys:
        if wanted and f"/{wanted}/" in f"/{key.lower()}/":  # the request lacks a namespace, for example
            return f"; a similar key is {key}"
    return ""


def _find_similar(wanted: str, keys: Iterable[str]) -> str:
    """Returns the key that is most like the wanted one; "" if none is similar."""
    if not 0 < len(wanted) <= MAX_COMPARED_CHARS:
        return ""

    def count_equal_ends(key: str) -> int:
        return len(find_common_prefix([wanted, key])) + len(find_common_prefix([wanted[::-1], key[::-1]]))

    promising = nlargest(MAX_COMPARED_KEYS, keys, key=count_equal_ends)
    return next(iter(get_close_matches(wanted, promising, n=1, cutoff=MIN_SIMILARITY)), "")


# -- the clock and the requests -----------------------------------------------------------------------------------------


def _describe_clock(clock: ManualClock) -> list[str]:
    if clock.advanced_s:
        if not clock.leases:
            return []
        state = f"was advanced by {clock.advanced_s:g} s"
    elif clock.was_advanced_before:
        state = "has not moved since the last reset or restore"
    else:
        state = "never moved"
    lines = [f"The clock is manual, and {state}. For leases and tokens to expire, call etcd.advance(seconds=…)."]
    for lease in clock.leases[:MAX_LEASES]:
        keys = _describe_lease_keys(lease) or "no keys"
        lines.append(f"  Lease {lease.id} (TTL {lease.ttl_s} s) still exists, and has {keys}")
    if len(clock.leases) > MAX_LEASES:
        lines.append(f"  … {and_more(len(clock.leases) - MAX_LEASES, 'lease')}")
    return lines


def _describe_requests(evidence: Evidence, max_rows: int) -> list[str]:
    """Returns the table of the last requests. Equal requests that follow each other share a row."""
    if not evidence.requests:
        return []
    rows = []
    for cells, repetitions in groupby(evidence.requests):
        times = len(list(repetitions))
        rows.append((*cells, f"({times} times)" if times > 1 else ""))
    gap = [evidence.request_gap] if evidence.request_gap else []
    return ["Last requests:", *gap, *align([(*COLUMNS, ""), *rows[-max_rows:]])]
