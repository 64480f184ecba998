"""Chooses the runs of an exploration from its plan, and the order in which they start."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import NamedTuple, cast

from apiserver.explore.planning.plan import plan_faults
from apiserver.explore.planning.points import Trace
from apiserver.explore.planning.tracker import READS, UPDATES
from apiserver.explore.results import (
    FAULT_KINDS,
    PROPERTIES,
    Check,
    ExplorationError,
    FaultKind,
    LeftOut,
    Omission,
    PlannedFault,
    Point,
    Property,
)

REQUEST_ERRORS: tuple[FaultKind, ...] = ("lost-response", "500", "429", "409")
"""The kinds of faults after which a correct operator may wait for a retry timer."""
STEP_KINDS: tuple[FaultKind, ...] = ("down", "expired", "early")
_ID_AT_POINT = re.compile(
    r"(?P<kind>[^:]+):(?P<verb>[a-z]+):(?P<resource>[^:]+):(?:(?P<namespace>[^:/]+)/)?(?P<name>.+?)"
    r"(?::(?P<effect>[^:@]*)@(?P<step>\d+))?:(?P<occurrence>[1-9]\d*)(?::(?P<held>[a-z][^:]*))?"
)


class NoFaultError(ExplorationError):
    """The selection is valid, but leaves no fault to inject into this scenario."""


class Plan(NamedTuple):
    """The faults that an exploration will inject, and those that it leaves out.

    Attributes:
        faults: The faults to inject, in the order of the report.
        left_out: The other faults that can happen.
        notes: Remarks about the selection.
    """

    faults: list[PlannedFault]
    left_out: list[LeftOut]
    notes: list[str]


class Selection:
    """The arguments of `explore` that select runs. Raises ValueError for one that no scenario could satisfy.

    Attributes:
        exact_ids: The entries of `only` that are whole ids, without `*`. They are tried whatever the other arguments
            say.
        named_kinds: The properties and kinds of faults that the user has asked for by name; none by default.
        is_replay: Whether `only` is given, and consists of whole ids alone.
        has_checks: Whether any check of a property can be selected.
        has_faults: Whether any fault can be selected.
    """

    def __init__(
        self,
        *,
        faults: Collection[FaultKind] | None = None,
        properties: Collection[Property] | None = None,
        has_samples: bool = False,
        only: str | Sequence[str] = (),
        skip: str | Sequence[str] = (),
        shard: tuple[int, int] | None = None,
        all_writes: bool = False,
    ) -> None:
        self._kinds = _check_kinds("faults", faults, FAULT_KINDS, may_be_empty=has_samples)
        self._properties = _check_kinds("properties", properties, PROPERTIES, may_be_empty=True)
        self._only, self._skip = _check_ids("only", only), _check_ids("skip", skip)
        self.exact_ids = [wanted for wanted in self._only if "*" not in wanted]
        self.named_kinds = self._list_named_kinds([*_as_list(faults or ()), *_as_list(properties or ())])
        self._shard = _check_shard((1, 1) if shard is None else shard)
        self._all_writes = all_writes
        self._used: set[str] = set()  # the entries of `only` and `skip` that match a check
        self._has_chosen_checks = False
        self.is_replay = bool(self._only) and self._only == self.exact_ids
        self.has_checks = self._can_select(self._properties, PROPERTIES) and has_samples
        self.has_faults = self._can_select(self._kinds, FAULT_KINDS)
        if not has_samples and (properties or any(run_id.partition(":")[0] in PROPERTIES for run_id in self._only)):
            raise ValueError("properties can be checked only with a sample")
        if not self.has_checks and not self.has_faults:
            raise ValueError("neither a property nor a fault is selected")

    def _list_named_kinds(self, listed: Sequence[str]) -> list[str]:
        """Returns the properties and kinds of faults that the user has asked for by name.

        `listed` has the values of the arguments `faults` and `properties`. A pattern in `only`, such as "down:*", names
        a kind too.
        """
        beginnings = {wanted.partition(":")[0] for wanted in self._only or ["*"]}
        named = []
        for kind in (*self._properties, *self._kinds):
            if any(fnmatchcase(f"{kind}:", skip) for skip in self._skip):
                continue
            is_in_pattern = any(fnmatchcase(kind, beginning) for beginning in beginnings - {"*"})
            if is_in_pattern or (kind in listed and "*" in beginnings):
                named.append(kind)
        return named

    def _can_select(self, chosen: Sequence[str], kinds: Sequence[str]) -> bool:
        beginnings = [wanted.partition(":")[0] for wanted in self._only or ["*"]]
        is_named = any(wanted.partition(":")[0] in kinds for wanted in self.exact_ids)
        return is_named or any("*" in beginning or beginning in chosen for beginning in beginnings if chosen)

    def includes(self, check: Check) -> bool:
        """Returns whether `only` and `properties` allow a check."""
        is_matched = not self._only or any(_matches(check, wanted) for wanted in self._only)
        return check.id in self.exact_ids or (check.kind in self._properties and is_matched)

    def will_execute(self, check: Check) -> bool:
        """Returns whether a check is selected by all arguments, including `skip` and `shard`."""
        return self._find_omission(check) is None

    def choose_checks(self, checks: Sequence[Check]) -> tuple[list[Check], list[LeftOut]]:
        """Returns the checks to execute, and the others. Raises ExplorationError if an entry of `only` names none."""
        self._used = {entry for entry in (*self._only, *self._skip) if any(_matches(check, entry) for check in checks)}
        for wanted in self._only:
            if wanted not in self._used and (wanted.partition(":")[0] in PROPERTIES or not self.has_faults):
                similar = get_close_matches(wanted, [check.id for check in checks], n=1)
                hint = f"; did you mean {similar[0]}?" if similar else ""
                raise ExplorationError(f"these samples have no check with the id {wanted}{hint}")
        left_out = [LeftOut(check, reason) for check in checks if (reason := self._find_omission(check))]
        chosen = [check for check in checks if self.will_execute(check)]
        self._has_chosen_checks = bool(chosen)
        return chosen, left_out

    def _find_omission(self, check: Check) -> Omission | None:
        if check.id in self.exact_ids:
            return None
        if not self.includes(check):
            return "not selected"
        if any(_matches(check, skip) for skip in self._skip):
            return "skipped"
        return None if self._is_in_shard(check) else "other shard"

    def choose(self, traces: Sequence[Trace]) -> Plan:
        """Returns the plan: which of the faults that can happen in these references are injected, and which are left out.

        Raises:
            ExplorationError: An entry of `only` matches nothing.
            NoFaultError: No run is left.
        """
        classes = plan_faults(traces)
        asked = list(
            dict.fromkeys(fault for wanted in self._only or ["*"] for fault in self._find(wanted, list(classes)))
        )
        reasons = self._find_omissions([fault for fault in asked if fault.id not in self.exact_ids], classes)
        if len(reasons) == len(asked) and not self._has_chosen_checks:
            counts = ", ".join(f"{reason}: {count}" for reason, count in Counter(reasons.values()).items())
            raise NoFaultError(f"no run is left, so no fault would be injected ({counts})")
        chosen = [fault for fault in asked if fault not in reasons]
        notes = [
            f"skip {skip} matches no run."
            for skip in self._skip
            if skip not in self._used and not any(fnmatchcase(fault.id, skip) for fault in (*classes, *asked))
        ]
        left_out = [LeftOut(fault, reasons.get(fault, "not selected")) for fault in classes if fault not in chosen]
        return Plan(chosen, left_out, notes)

    def _find_omissions(
        self, faults: Sequence[PlannedFault], classes: Mapping[PlannedFault, Hashable]
    ) -> dict[PlannedFault, Omission]:
        reasons: dict[PlannedFault, Omission] = {
            fault: "skipped" for fault in faults if any(fnmatchcase(fault.id, skip) for skip in self._skip)
        }
        if not self._all_writes:
            for fault in _find_repetitions([fault for fault in faults if fault not in reasons], classes):
                reasons[fault] = "equal write"
        for fault in faults:
            if not self._is_in_shard(fault):
                reasons.setdefault(fault, "other shard")
        return reasons

    def _find(self, wanted: str, planned: Sequence[PlannedFault]) -> list[PlannedFault]:
        """Returns the faults that an id or a pattern names."""
        if wanted in self.exact_ids:
            matching = [fault for fault in planned if fault.id == wanted] or _parse_id(wanted, planned)
        else:
            matching = [fault for fault in planned if fault.kind in self._kinds and fnmatchcase(fault.id, wanted)]
        if matching or wanted in self._used:
            return matching
        if not self._only:
            raise NoFaultError(f"no fault of the kinds {', '.join(self._kinds)} can happen in this scenario")
        similar = get_close_matches(wanted, [fault.id for fault in planned], n=1)
        hint = f"; did you mean {similar[0]}?" if similar else ""
        raise ExplorationError(f"this scenario has no run with the id {wanted}{hint}")

    def _is_in_shard(self, fault: PlannedFault | Check) -> bool:
        """Returns whether a fault or a check belongs to this shard.

        Only its id decides, because each shard has references of its own, and so the plans of the shards may differ.
        """
        number, count = self._shard
        return int(hashlib.sha256(fault.id.encode()).hexdigest(), 16) % count == number - 1


def _as_list(values: str | Collection[str]) -> list[str]:
    return list(dict.fromkeys(filter(None, [values] if isinstance(values, str) else values)))


def _matches(check: Check, pattern: str) -> bool:
    """Returns whether the id of a check matches a pattern. Only `*` is special, because such ids contain brackets."""
    return fnmatchcase(check.id, pattern.replace("[", "[[]"))


def _check_kinds(
    argument: str, chosen: Collection[str] | None, known: Sequence[str], *, may_be_empty: bool
) -> list[str]:
    kinds = _as_list(known if chosen is None else chosen)
    unknown = [kind for kind in kinds if kind not in known]
    if unknown or not (kinds or may_be_empty):
        given = unknown[0] if unknown else chosen
        raise ValueError(f"{argument} {given!r}: expected one or more of {', '.join(map(repr, known))}")
    return kinds


def _check_ids(argument: str, values: str | Sequence[str]) -> list[str]:
    """Returns the ids and patterns of an argument as a list, and raises ValueError for a malformed one.

    Whether an id exists is known only after the references have run.
    """
    ids = _as_list(values)
    for run_id in ids:
        kind, _, place = run_id.partition(":")
        if "*" not in kind and (kind not in (*FAULT_KINDS, *PROPERTIES) or not place):
            raise ValueError(
                f"{argument} {run_id!r}: expected the id of a run, such as kill:create:secrets:blog:1, "
                "or a pattern, such as kill:*"
            )
    return ids


def _check_shard(shard: object) -> tuple[int, int]:
    match shard:
        case (int(number), int(count)) if 1 <= number <= count:
            return number, count
    raise ValueError(f"shard {shard!r}: expected the number of this shard, from 1, and the number of all shards")


def _parse_id(run_id: str, planned: Sequence[PlannedFault]) -> list[PlannedFault]:
    """Builds the fault for an id that is not in the plan, so that the id can be replayed.

    Returns an empty list unless the plan has the same verb on the same object.

    The id may come from an earlier exploration, whose references had a write that the present references lack.
    """
    parts = _ID_AT_POINT.fullmatch(run_id)
    if parts is None or parts["kind"] in STEP_KINDS or (parts["kind"] == "stale-cache") != bool(parts["held"]):
        return []
    name, namespace = (parts[field] or "" for field in ("name", "namespace"))
    point = Point(
        parts["verb"],
        parts["resource"],
        name.replace("%", "*"),
        int(parts["occurrence"]),
        namespace.replace("%", "*"),
        parts["effect"] or "",
        int(parts["step"] or 0),
    )
    fault = PlannedFault(cast(FaultKind, parts["kind"]), point, parts["held"] or "")
    is_known = any(isinstance(other.at, Point) and other.at[:3] == point[:3] for other in planned)
    return [fault] if is_known and fault.id == run_id else []


def _find_repetitions(faults: Iterable[PlannedFault], classes: Mapping[PlannedFault, Hashable]) -> list[PlannedFault]:
    """Returns the redundant faults: those of each class besides the one that is tried.

    The one to try is chosen by the name of its object, since the order of the requests may vary.
    """
    ordered = sorted(
        faults, key=lambda fault: (at.name, at.namespace, at.occurrence) if isinstance(at := fault.at, Point) else ()
    )
    chosen = {classes[fault]: fault for fault in reversed(ordered)}
    return [fault for fault in ordered if _identify(fault) != _identify(chosen[classes[fault]])]


def _identify(fault: PlannedFault) -> object:
    """Returns a key that is equal for the faults of a class that are kept together.

    All writes to one object have the same key, because they are different stages of its life, and not repetitions.
    """
    at = fault.at
    return (at.namespace, at.name) if isinstance(at, Point) and at.verb not in READS else at


def order_for_execution(faults: Sequence[PlannedFault], *, has_budget: bool = False) -> list[PlannedFault]:
    """Returns the faults in the order in which they should start.

    The kinds take turns, since each reveals other bugs. Without a budget, all runs take place anyway, so REQUEST_ERRORS
    come first: their retry timers then expire during the other runs.
    """
    turns: dict[PlannedFault, int] = {}
    for kind in FAULT_KINDS:
        of_kind = [fault for fault in faults if fault.kind == kind]
        # An operator that drops an error is saved by any later event, so the last writes are the most promising.
        ordered = _order_by_promise(of_kind[::-1] if kind in REQUEST_ERRORS else of_kind)
        turns |= {fault: turn for turn, fault in enumerate(ordered)}
    return sorted(turns, key=lambda fault: (not has_budget and fault.kind not in REQUEST_ERRORS, turns[fault]))


def _order_by_promise(faults: Sequence[PlannedFault]) -> list[PlannedFault]:
    """Sorts faults so that each combination of verb and resource gets its first fault before any gets a second.

    Within each round, creates and deletes come first, then updates and patches, and then reads.
    """
    so_far: Counter[tuple[str, str]] = Counter()
    keys = {}
    for fault in faults:
        verb, resource = (fault.at.verb, fault.at.resource) if isinstance(fault.at, Point) else ("", "")
        so_far[verb, resource] += 1
        keys[fault] = so_far[verb, resource], verb in READS, verb in UPDATES
    return sorted(faults, key=keys.__getitem__)
