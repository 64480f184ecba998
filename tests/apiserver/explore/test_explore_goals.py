"""What a check makes of a recorded state: which differences depend on history, and which show unfinished work."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from apiserver.client import Object
from apiserver.explore.comparing.masks import Masks
from apiserver.explore.properties.goals import Judge, Start
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Goal
from apiserver.explore.running.kopf_retries import find_failing_handler
from tests.apiserver.explore.recorded_states import Play, manifest, player, site

SAMPLE = Sample("site/blog", site({"namespace": "default"}), "sites", {}, [])
RETRY = {"delayed": "2026-01-01T00:01:00", "retries": 1, "success": False, "failure": False, "message": "no license"}


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    with player() as function:
        yield function


def test_a_larger_number_in_a_status_is_a_violation_unless_it_counts_events(play: Play):
    empty = play()
    judge = Judge(SAMPLE, [empty], [play(site(members=2, reconciles=2))], {"sites"}, Masks())
    state = play(site(members=3, activeRuns=1, reconciles=5, restartCount=1))
    violations = judge.find_violations(Goal.SAMPLE, state, Start(empty, empty))
    assert [violation.path for violation in violations] == ["status.activeRuns", "status.members"]


def test_a_field_about_the_past_must_follow_the_change_on_which_it_depends(play: Play):
    empty = play()
    judge = Judge(SAMPLE, [empty], [play(site(lastImage="web:1", lastAction="Create"))], {"sites"}, Masks())
    target = judge.learn_target([play(site(lastImage="web:2", lastAction="Create"))])
    state = play(site(lastImage="web:1", lastAction="Update"))
    violations = judge.find_violations(Goal.CHANGED, state, Start(empty, empty), target)
    assert [violation.path for violation in violations] == ["status.lastImage"]


@pytest.mark.parametrize(
    ("spec", "is_controller", "is_violated"),
    [({}, True, True), ({}, False, False), ({"prefix": "web"}, True, False)],
    ids=["a fixed name", "a shared object", "a name from the spec"],
)
def test_a_dependent_must_not_belong_to_an_earlier_object(
    play: Play, spec: Object, is_controller: bool, is_violated: bool
):
    def build_config(owner: Object) -> Object:
        names = {key: owner["metadata"][key] for key in ("name", "uid")}
        reference = {"apiVersion": "example.com/v1", "kind": "Site", "controller": is_controller, **names}
        return manifest("v1", "ConfigMap", metadata={"name": "web-config", "ownerReferences": [reference]})

    empty, sample, earlier = play(), site(spec=spec), site({"name": "other-blog"}, spec)
    judge = Judge(SAMPLE, [empty], [play(sample, build_config) for _ in range(2)], {"sites", "configmaps"}, Masks())
    start = Start(empty, play(earlier, build_config))
    violations = judge.find_violations(Goal.BESIDE, play(earlier, build_config, sample), start)
    assert {str(violation.name) for violation in violations} == ({"configmap/web-config"} if is_violated else set())


def test_a_handler_that_kopf_will_retry_is_found_in_both_of_its_storages(play: Play):
    annotated = site({"annotations": {"example.com/create": json.dumps(RETRY)}})
    for obj in (annotated, site(kopf={"progress": {"create": RETRY}})):
        assert find_failing_handler(play(obj)) == "the handler create keeps failing for site/blog: no license"
    assert not find_failing_handler(play(site(kopf={"progress": {"create": RETRY | {"success": True}}})))
