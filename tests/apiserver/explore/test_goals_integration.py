"""What a check makes of a recorded state: which differences depend on history, and which show unfinished work."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta

import pytest

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment, assess_step
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.kopf import find_failing_handler
from apiserver.explore.properties.dependents import derive_drifts, locate_dependents
from apiserver.explore.properties.goals import SampleStates, Start
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Goal
from apiserver.objects.meta import merge_patch
from tests.apiserver.explore.recorded_states import Play, manifest, player, role, secret, site
from tests.helpers.builders import deployment, service

SAMPLE = Sample("site/blog", site({"namespace": "default"}), "sites", {}, [])
RETRY = {"delayed": "2026-01-01T00:01:00", "retries": 1, "success": False, "failure": False, "message": "no license"}


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    with player() as function:
        yield function


def test_a_larger_number_in_a_status_is_a_violation_unless_it_counts_events(play: Play):
    empty = play()
    known = SampleStates(SAMPLE, [empty], [play(site(members=2, reconciles=2))], {"sites"}, Tolerances())
    state = play(site(members=3, activeRuns=1, reconciles=5, restartCount=1))
    violations = known.assess(Goal.SAMPLE, state, Start(empty, empty)).violations
    assert [violation.path for violation in violations] == ["status.activeRuns", "status.members"]


def test_a_field_about_the_past_must_follow_the_change_on_which_it_depends(play: Play):
    empty = play()
    known = SampleStates(SAMPLE, [empty], [play(site(lastImage="web:1", lastAction="Create"))], {"sites"}, Tolerances())
    target = known.learn_target([play(site(lastImage="web:2", lastAction="Create"))])
    state = play(site(lastImage="web:1", lastAction="Update"))
    violations = known.assess(Goal.CHANGED, state, Start(empty, empty), target).violations
    assert [violation.path for violation in violations] == ["status.lastImage"]


def ready(message: str) -> Object:
    return site(conditions=[{"type": "Ready", "status": "True", "message": message}])


@pytest.mark.parametrize(
    "build",
    [lambda text: site(message=text), lambda text: site(reason=text), lambda text: site(lastMessage=text), ready],
    ids=["message", "reason", "lastMessage", "the message of a condition"],
)
def test_a_message_must_follow_the_change_on_which_it_depends(play: Play, build: Callable[[str], Object]):
    empty = play()
    known = SampleStates(SAMPLE, [empty], [play(build("serves red"))], {"sites"}, Tolerances())
    target = known.learn_target([play(build("serves blue"))])

    def count_violations_and_warnings(goal: Goal, message: str) -> tuple[int, int]:
        assessment = known.assess(goal, play(build(message)), Start(empty, empty), target)
        return len(assessment.violations), len(assessment.warnings)

    assert count_violations_and_warnings(Goal.CHANGED, "serves blue") == (0, 0)
    assert count_violations_and_warnings(Goal.CHANGED, "serves red") == (1, 0)
    assert count_violations_and_warnings(Goal.SAMPLE, "serves blue") == (1, 0)  # after the undo
    assert count_violations_and_warnings(Goal.CHANGED, "changed to blue") == (0, 1)


def test_after_a_fault_the_message_of_the_previous_step_is_a_warning(play: Play):
    tolerances = Tolerances()
    previous, expected = (ExpectedState([play(ready(text))], tolerances) for text in ("serves red", "serves blue"))
    [warning] = assess_step(expected, play(ready("serves red")), previous=previous).warnings
    assert warning.difference.path == "status.conditions[Ready].message"
    assert assess_step(expected, play(ready("recovered")), previous=previous) == Assessment()


def assess_beside(
    play: Play, spec: Object, name: str, *, is_controller: bool = True, earlier_spec: Object | None = None
) -> tuple[set[str], set[str]]:
    """Creates the sample after another object that already has its ConfigMap. Returns warnings and violations."""

    def build_config(owner: Object) -> Object:
        names = {key: owner["metadata"][key] for key in ("name", "uid")}
        reference = {"apiVersion": "example.com/v1", "kind": "Site", "controller": is_controller, **names}
        return manifest("v1", "ConfigMap", metadata={"name": name, "ownerReferences": [reference]})

    empty, sample, earlier = play(), site(spec=spec), site({"name": "other-blog"}, earlier_spec or spec)
    references = [play(sample, build_config) for _ in range(2)]
    schema = {"properties": {"spec": {"properties": {"users": {"additionalProperties": {}}}}}}
    known = SampleStates(SAMPLE._replace(schema=schema), [empty], references, {"sites", "configmaps"}, Tolerances())
    start = Start(empty, play(earlier, build_config))
    violations, warnings, _ = known.assess(Goal.BESIDE, play(earlier, build_config, sample), start)
    return {warning.tolerance for warning in warnings}, {str(violation.name) for violation in violations}


def test_a_dependent_must_not_have_an_earlier_object_as_its_controller(play: Play):
    assert assess_beside(play, {"config": "x"}, "web-config")[1] == {"configmap/web-config"}
    assert assess_beside(play, {"auth": [None]}, "auth-none")[1] == {"configmap/auth-none"}
    assert assess_beside(play, {"config": "x"}, "web-config", is_controller=False)[1] == set()


@pytest.mark.parametrize(
    ("spec", "name"),
    [
        ({"prefix": "web"}, "web-config"),
        ({"host": "Shop.example.com"}, "shop-example-com-tls"),
        ({"databases": ["app_db"]}, "app-db"),
        ({"users": {"alice": {}}}, "user-alice"),
        ({"shard": 7}, "shard.7"),
    ],
)
def test_a_shared_dependent_whose_name_may_follow_from_the_spec_is_a_warning(play: Play, spec: Object, name: str):
    assert assess_beside(play, spec, name) == ({"shared-name"}, set())


def test_a_value_in_which_the_two_objects_differ_does_not_explain_a_shared_name(play: Play):
    assert assess_beside(play, {"replicas": 1}, "cache-1", earlier_spec={"replicas": 2}) == (
        set(),
        {"configmap/cache-1"},
    )


def test_a_new_time_in_a_dependent_is_no_effect_to_recover_from(play: Play):
    def build_config(delay_s: int, image: str = "web:1") -> Callable[[Object], Object]:
        def build(owner: Object) -> Object:
            written = datetime.fromisoformat(owner["metadata"]["creationTimestamp"]) + timedelta(seconds=delay_s)
            return manifest("v1", "ConfigMap", data={"written": written.isoformat(), "image": image})

        return build

    empty, before = play(), play(site(), build_config(0))
    known, start = SampleStates(SAMPLE, [empty], [before], {"sites", "configmaps"}, Tolerances()), Start(empty, before)
    assert not known.has_moved_others(play(site(), build_config(1)), start)
    broken = play(site(), build_config(1, "missing:1"))
    assert known.has_moved_others(broken, start)
    noise = {difference.key for difference in known.assess(Goal.SAMPLE, broken, start).violations}
    assert not known.has_moved_others(broken, start, noise)


def test_a_handler_that_kopf_will_retry_is_found_in_both_of_its_storages(play: Play):
    annotated = site({"annotations": {"example.com/create": json.dumps(RETRY)}})
    for obj in (annotated, site(kopf={"progress": {"create": RETRY}})):
        assert find_failing_handler(play(obj)) == "the handler create keeps failing for site/blog: no license"
    assert not find_failing_handler(play(site(kopf={"progress": {"create": RETRY | {"success": True}}})))


def test_a_second_object_must_not_add_to_the_sample_itself(play: Play):
    empty, before = play(), play(site(readyReplicas=2))
    known = SampleStates(SAMPLE, [empty], [before], {"sites"}, Tolerances())
    violations = known.assess(Goal.UNDISTURBED, play(site(readyReplicas=5)), Start(empty, before)).violations
    assert [violation.path for violation in violations] == ["status.readyReplicas"]


def test_a_deletion_that_destroys_an_object_of_the_user_is_reported(play: Play):
    config = manifest("v1", "ConfigMap")
    empty, before, state = play(config), play(config, site()), play(config, site(), "site/blog", "configmap/blog")

    def assess(*disabled: str) -> Assessment:
        known = SampleStates(SAMPLE, [empty], [before], {"sites"}, Tolerances(disabled=disabled))
        return known.assess(Goal.GONE, state, Start(empty, before))

    [(difference, tolerance)] = assess().warnings
    assert (str(difference), tolerance) == ("configmap/blog is missing", "destroyed-object")
    assert not assess().violations
    assert assess("destroyed-object").violations == (difference,)


@pytest.mark.parametrize(
    "obj", [deployment("web", replicas=0), service("web", selector={"app": "web"}), role(pods="get"), secret(pin="739")]
)
def test_an_edit_stays_only_while_the_dependent_has_its_value(play: Play, obj: Object):
    before = play(obj)
    [name] = [name for name in before.written if name.kind == obj["kind"]]
    _, edit = derive_drifts(locate_dependents([before], [name]))
    edited = merge_patch(before.objects[name], edit.step["with"])
    assert edit.stays_in(EndState({name: edited}))
    assert not edit.stays_in(before)
    assert not edit.stays_in(EndState())
