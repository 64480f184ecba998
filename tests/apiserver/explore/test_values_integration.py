"""What the references agree on in a field is compared, and what is incidental is not, even if they agree by chance."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.times import Period, parse_time
from apiserver.explore.differences import ObjectName
from tests.apiserver.explore.recorded_states import site
from tests.helpers.builders import node

START_S = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC).timestamp()
LATER_S = START_S + 600


def state_with(obj: Object, start_s: float = START_S) -> EndState:
    """Builds the state of a run of 10 s that has written one Site, and has put a pod on the first of three nodes."""
    name = ObjectName("Site", "default", "blog", "example.com")
    objects = {ObjectName("Node", "", f"node-{index}"): node(f"node-{index}") for index in range(3)}
    objects[name] = obj | {"metadata": obj["metadata"] | {"generation": 1}}
    return EndState(objects, written={name}, chosen_nodes={"node-0"}, periods=[Period(start_s, start_s + 10)])


def compare(references: list[Object], obj: Object) -> list[str]:
    """Compares a Site with references that have run ten minutes earlier, all in the same second."""
    comparison = ExpectedState([*map(state_with, references)]).compare(state_with(obj, LATER_S))
    return [str(difference).removeprefix("site/blog: ") for difference in comparison.differences]


def ready(status: str, **fields: Any) -> Object:
    return {"type": "Ready", "status": status, **fields}


@pytest.mark.parametrize(
    ("usual", "actual", "difference"),
    [
        ({"size": 3}, {"size": 2}, "status.size is 2 instead of 3"),
        ({"size": 3}, {"size": "3"}, 'status.size is "3" instead of 3'),
        ({"size": 1}, {"size": True}, "status.size is true instead of 1"),
        ({"size": 1 << 31}, {"size": 1 << 30}, "status.size is 1073741824 instead of 2147483648"),
        ({"dns": {"a": 1, "b": 2}, "size": 1}, {"size": 1}, "status.dns is missing"),
        ({"dns": {"a": 1}}, {"dns": "a"}, 'status.dns is "a" instead of {"a": 1}'),
        ({"members": ["a", "b"]}, {"members": ["b", "a"]}, None),
        ({"members": ["a", "b"]}, {"members": ["a"]}, 'status.members lacks "b"'),
        ({"members": ["a"]}, {"members": ["a", "a"]}, 'status.members also has "a"'),
        ({"members": []}, {}, None),
        ({}, {"kopf": {"progress": {}, "dummy": "x"}}, None),
        ({"conditions": [ready("True")]}, {"conditions": [ready("False")]},
         'status.conditions[Ready].status is "False" instead of "True"'),
        ({"observedGeneration": 1}, {"observedGeneration": 0},
         "status.observedGeneration is <an older generation> instead of <the current generation>"),
        ({"observedGeneration": 0}, {"observedGeneration": 1}, None),
        ({"url": "http://10.0.0.1/"}, {"url": "http://10.0.0.2/"}, 'status.url is "http://10.0.0.2/" instead of "http://10.0.0.1/"'),
        ({"on": "node-0"}, {"on": "node-1"}, None),
        ({"pod": "db-node-0"}, {"pod": "db-node-1"}, 'status.pod is "db-node-1" instead of "db-node-0"'),
        ({"pinned": "node-1"}, {"pinned": "node-2"}, 'status.pinned is "node-2" instead of "node-1"'),
    ],
)  # fmt: skip
def test_fields_on_which_the_references_agree(usual: Object, actual: Object, difference: str | None):
    assert compare([site(**usual)] * 3, site(**actual)) == ([difference] if difference else [])


@pytest.mark.parametrize(
    ("usual", "actual", "is_equal"),
    [
        ("since 2026-01-02T03:04:05Z", "since 2026-01-02T04:14:06.5+01:00", True),
        ("2026-01-02 03:04:05.1 +0000 UTC m=+0.5", "2026-01-02 03:14:06 +0000 UTC m=+1.25", True),
        ("Fri, 02 Jan 2026 03:04:05 GMT", "Fri, 02 Jan 2026 03:14:06 GMT", True),
        ("Fri Jan  2 03:04:05 2026", "Fri Jan  2 03:14:06 2026", True),
        ("2026-01-02 03:04", "2026-01-02 03:14", True),
        ("db-20260102-030405", "db-20260102-031406", True),
        (START_S, int(LATER_S), True),
        (int(START_S * 1000), int(LATER_S * 1000), True),
        ("expires 2026-04-02T03:04:05Z", "expires 2026-04-02T03:14:09Z", True),
        ("expires 2026-01-03T03:04:15Z", "expires 2026-01-03T03:14:16Z", True),
        ("expires 2026-04-02T03:04:00Z", "expires 2026-04-02T03:14:00Z", True),
        ("expires 2026-04-02T03:04:05Z", "expires 2026-02-02T03:14:09Z", False),
        ("2030-01-01T00:00:00Z", "2030-01-02T00:00:00Z", False),
        ("2030-01-01T00:00:00Z", "2030-01-01T00:00:01Z", False),
        ("2030-01-01", "2030-01-02", False),
        ("daily at 03:00:00", "daily at 04:00:00", False),
        ("2026-01-02T03:04:05Z", "0001-01-01T00:00:00Z", False),
    ],
)
def test_a_time_is_incidental_if_it_moves_with_the_start_of_the_run(usual: object, actual: object, is_equal: bool):
    assert (compare([site(at=usual)] * 3, site(at=actual)) == []) == is_equal


@pytest.mark.parametrize(
    ("actual", "is_equal"),
    [
        ("2026-04-02T03:14:09Z", True),
        ("2026-04-02T04:00:00Z", True),
        ("2026-02-01T03:14:09Z", False),
        ("2025-10-04T03:14:09Z", False),
    ],
)
def test_a_lifetime_is_compared_if_the_references_start_at_different_times(actual: str, is_equal: bool):
    references = [
        state_with(site(expires=f"2026-04-02T03:0{4 + minutes}:07Z"), START_S + 60 * minutes) for minutes in range(3)
    ]
    comparison = ExpectedState(references).compare(state_with(site(expires=actual), LATER_S))
    assert (not comparison.differences) == is_equal


def pem(body: str) -> str:
    return f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize(
    ("usual", "right", "wrong"),
    [
        (["a1b2c3", "d4e5f6"], "x-y/z+0=", ""),
        (["pw=k3j size=3\n", "pw=9a!x size=3\n"], "pw=- -- size=3\n", "pw=k3j size=4\n"),
        (["pw=k3j\nsize=3", "pw=9ax\nsize=3"], "pw=z\nsize=3", "pw=z\ndebug=1\nsize=3"),
        (["held by operator-3-1", "held by operator-4-1"], "held by operator-9-2", "lost by operator-9-2"),
        (["done in 0.51s", "done in 0.73s"], "done in 1m2s", "failed in 0.51s"),
        (["http://10.1.0.7:80/", "http://10.1.0.9:80/"], "http://10.2.3.4:80/", "http://10.1.0.7:81/"),
        ([pem("MIIB+abc"), pem("MIIB+xyz")], pem("MIIC/123"), "none"),
        (["aa=1,bb=2,cc=3", "aa=1,cc=3,bb=2"], "cc=3,bb=2,aa=1", "cc=3,bb=2"),
        (["2026-04-02T03:04:05Z", "2026-04-02T09:04:06Z"], "2026-04-03T00:00:00Z", "never"),
        ([[{"id": "k1", "role": "a"}, {"id": "k2", "role": "b"}], [{"id": "k3", "role": "b"}, {"id": "k4", "role": "a"}]],
         [{"id": "k5", "role": "b"}, {"id": "k6", "role": "a"}], [{"id": "k5", "role": "a"}, {"id": "k6", "role": "a"}]),
        ([["a", "b"], ["a"]], ["c", "a"], ["b"]),
        ([{"a": 1, "b": 1}, {"a": 1}], {"a": 1, "b": 2}, {"a": 1, "c": 1}),
    ],
)  # fmt: skip
def test_only_the_part_on_which_the_references_differ_is_left_out(usual: list[object], right: object, wrong: object):
    references = [site(spec={"value": value}) for value in usual]
    assert compare(references, site(spec={"value": right})) == []
    assert compare(references, site(spec={"value": wrong})) != []
    assert "spec.value" in str(ExpectedState([*map(state_with, references)]).not_compared())


@pytest.mark.parametrize("copy", ["k3j9ax0q", "old", "zzzzyyyy0"])
def test_a_copy_of_a_random_value_must_equal_it(copy: str):
    references = [site(spec={"key": key}, key=key) for key in ("k3j9ax0q", "p7w2mm4d")]
    assert compare(references, site(spec={"key": "zzzzyyyy"}, key=copy)) == [
        "status.key does not match spec.key of site/blog"
    ]


def test_json_in_a_string_is_compared_as_a_tree():
    def handled(progress: Object, **spec: Any) -> Object:
        annotations = {"last-handled-configuration": {"spec": spec}, "create_fn": progress}
        return site(
            {"annotations": {f"kopf.zalando.org/{key}": json.dumps(value) for key, value in annotations.items()}}
        )

    references = [handled({"started": "2026-01-02T03:04:05.1+00:00", "retries": 1}, size=1, image="a")] * 3
    progress = {"retries": 2, "started": "2026-01-02T03:14:06+00:00"}
    assert compare(references, handled(progress, image="a", size=1)) == []
    assert compare(references, handled(progress, image="a", size=2)) == [
        "metadata.annotations[kopf.zalando.org/last-handled-configuration].spec.size is 2 instead of 1"
    ]


def test_of_a_long_value_only_the_part_that_differs_is_shown():
    def config(token: str, workers: int) -> Object:
        return site(config=f"token {token}; {'# padding; ' * 20}workers {workers}; {'# padding; ' * 20}")

    (line,) = compare([config("k3j", 4), config("9ax", 4)], config("zzz", 8))
    shown, wanted = line.split(" instead of ")
    assert "workers 8" in shown and "workers 4" in wanted
    assert "token" not in line and shown.count("…") == wanted.count("…") == 2


def test_what_is_not_compared_is_listed_with_its_reason():
    references = [state_with(site(id=word, at="2026-01-02T03:04:05Z", tries=1, size=1)) for word in ("ab", "cd")]
    gaps = ExpectedState(references, Tolerances(["status.tries"])).not_compared()
    assert [(str(gap), gap.is_routine) for gap in gaps] == [
        ("site/blog: metadata.generation: the tolerance bookkeeping ignores it", True),
        ("site/blog: spec: it is empty, which equals an absent field", True),
        ("site/blog: status.at: it has a time of the run", True),
        ("site/blog: status.id: the value differs between the references", False),
        ("site/blog: status.tries: a mask excludes it", True),
    ]


@pytest.mark.parametrize(
    ("mask", "count"),
    [("site/blog", 0), ("sites/b*", 0), ("Site:status", 0), ("site/*:status.tries", 1), ("status.*.a", 1),
     ("status.tr", 2), ("pod/*", 2), ("site.example.com/blog", 0), ("site.example.org/blog", 2)],
)  # fmt: skip
def test_masks_of_the_user(mask: str, count: int):
    expected = ExpectedState([state_with(site(size=1, tries={"a": 1}))], Tolerances([mask]))
    assert len(expected.compare(state_with(site(size=2, tries={"a": 2}))).differences) == count


@pytest.mark.parametrize("mask", ["", "site/", "site:", "status.a b", "status[", 3])
def test_an_invalid_mask_is_rejected(mask: Any):
    with pytest.raises(ValueError, match="expected KIND/NAME, KIND/NAME:FIELD or FIELD"):
        Tolerances([mask])


@pytest.mark.parametrize(("digits", "is_time"), [("20260131", True), ("2026013112", True), ("7891011212", False)])
def test_a_long_number_is_a_date_only_in_this_century(digits: str, is_time: bool):
    assert (parse_time(digits, [Period(START_S, START_S)]) is not None) == is_time
