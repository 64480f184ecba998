"""Compares the outcomes of a case on two servers."""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

from apiserver.client import Object
from apiserver.objects.meta import find_field
from tests.apiserver.differential.fields import ABSENT, FieldDifference, differing_fields

SHOWN_FIELDS, SHOWN_CHARS = 3, 400


class Report:
    """The counts and differences of the scenarios that were compared."""

    def __init__(self) -> None:
        self.codes: Counter[str] = Counter()
        self.reviews = 0
        self.clock_dependent = 0
        self.differences: dict[str, list[list[str]]] = defaultdict(list)  # examples by the first field that differs

    def add(self, scenario: Object, outcomes: list[Object]) -> None:
        """Compares our outcomes with those in the scenario, until the servers have stored different objects."""
        for number, (case, real, ours) in enumerate(
            zip(scenario["cases"], scenario["outcomes"], outcomes, strict=True)
        ):
            self.codes[str(real["response"].get("code", "none"))] += 1
            self.reviews += len(real["reviews"])
            if fields := compare(real, ours):
                if number and _depends_on_clock(case, scenario["outcomes"][number - 1], real, fields):
                    self.clock_dependent += 1
                    return
                example = [f"{scenario['seed']}, case {number}", json.dumps(case), *map(str, fields[:SHOWN_FIELDS])]
                self.differences[re.sub(r"\[\d+\]", "", fields[0].path)].append(example)
                if _reduce(real["stored"]) != _reduce(ours["stored"]):
                    return

    def __str__(self) -> str:
        lines = []
        for path, examples in sorted(self.differences.items(), key=lambda group: -len(group[1])):
            lines.append(f"{len(examples):,} times: {path} in {'; '.join(example[0] for example in examples)}")
            lines += [f"  {line}" for line in examples[0][1:]]
        lines.append("status codes: " + ", ".join(f"{code}: {count:,}" for code, count in sorted(self.codes.items())))
        if self.clock_dependent:
            lines.append(f"explained, {self.clock_dependent:,} times: the clock decides whether a Scale drops a time")
        count = sum(map(len, self.differences.values()))
        lines.append(f"{self.codes.total():,} cases, {self.reviews:,} reviews, {count:,} cases differ")
        return "\n".join(line[:SHOWN_CHARS] for line in lines)


def compare(real: Object, ours: Object) -> list[FieldDifference]:
    """Returns the differences in the reviews, the response and the stored object."""
    real, ours = _without_repetitions(real), _without_repetitions(ours)
    calls = [[_describe(review) for review in outcome["reviews"]] for outcome in (real, ours)]
    if calls[0] != calls[1]:
        responses = differing_fields(_reduce(real["response"]), _reduce(ours["response"]), ".response")
        return [FieldDifference(".calls", *calls), *responses]
    return list(_compare_fields(real, ours))


def _depends_on_clock(case: Object, previous: Object, real: Object, fields: list[FieldDifference]) -> bool:
    """Returns whether the only difference is the time of the replicas' manager, after a Scale that has kept them.

    Such a write drops that time, but is stored only if that reorders managedFields. Their order depends on whether
    the earlier writes fell into the same second.
    """
    match = re.fullmatch(r"\.stored\.metadata\.managedFields\[(\d+)\]\.time", fields[0].path)
    if match is None or len(fields) > 1 or not case["url"].partition("?")[0].endswith("/scale"):
        return False
    is_written = real["response"].get("code") == 200 and "dryRun=" not in case["url"]
    if not is_written or ABSENT not in (fields[0].real, fields[0].ours):
        return False
    entries = real["stored"]["metadata"]["managedFields"]
    owns_only_replicas = entries[int(match[1])]["fieldsV1"] == {"f:spec": {"f:replicas": {}}}
    old_replicas, new_replicas = (find_field(outcome, "stored.spec.replicas") for outcome in (previous, real))
    return len(entries) > 1 and owns_only_replicas and old_replicas == new_replicas


def _without_repetitions(outcome: Object) -> Object:
    """Drops equal reviews of a request that has timed out.

    With kube-apiserver, all reviews of such a PUT or DELETE sometimes arrive twice. aiohttp repeats these methods if the
    server closes the connection without a response.
    """
    if "failed" not in outcome["response"]:
        return outcome
    reviews = outcome["reviews"]
    return {**outcome, "reviews": [review for index, review in enumerate(reviews) if review not in reviews[:index]]}


def _compare_fields(real: Object, ours: Object) -> Iterator[FieldDifference]:
    for field in ("reviews", "response", "stored"):
        yield from differing_fields(_reduce(real[field]), _reduce(ours[field]), f".{field}")


def _describe(review: Object) -> str:
    request = review["request"]
    resource = f"{request['resource']['resource']}/{request.get('subResource', '')}".rstrip("/")
    return f"{review['webhook'].partition('.')[0]} {request['operation']} {resource}"


def _reduce(value: Any) -> Any:
    """Returns a copy without what may differ: the managedFields of Events, and the field errors of kinds.

    The generator of built-in kinds compares those errors.
    """
    if isinstance(value, list):
        return list(map(_reduce, value))
    if not isinstance(value, dict):
        return value
    reduced = {key: _reduce(member) for key, member in value.items()}
    if value.get("username") == "system:apiserver":  # ours has no UID, and its groups in another order
        return {"username": value["username"], "groups": sorted(value["groups"])}
    if value.get("kind") == "Event" and "metadata" in value:
        reduced["metadata"].pop("managedFields", None)
    elif value.get("kind") == "Namespace" and find_field(value, "metadata.deletionTimestamp"):
        # A delete that changes the finalizers of a namespace gives them the random order of a Go map.
        reduced["metadata"].get("finalizers", []).sort()
    elif value.get("kind") == "EventList":
        for item in reduced["items"] or ():
            item["metadata"].pop("managedFields", None)
    elif value.get("kind") == "Status" and re.search(r" is invalid: ", value.get("message", "")):
        fields = {cause.get("field", "") for cause in reduced["details"].get("causes", ())}
        reduced["details"]["causes"] = sorted(field for field in fields if field.startswith("metadata"))
        del reduced["message"]
    return reduced
