"""Each tolerance for a difference counts as applied when it matters, and can be turned off."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment, assess_step
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.properties.goals import SampleStates, Start
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Goal
from apiserver.explore.tolerances import TOLERANCES, Effect, ToleranceWithCondition
from tests.apiserver.explore.recorded_states import Action, Play, manifest, player, secret, site
from tests.helpers.builders import config_map, deployment, pod, pvc

SAMPLE = Sample("site/blog", site({"namespace": "default"}), "sites", {}, [])
ONCE = [config_map()]
TWICE = [config_map(), "configmap/c", config_map()]
UNSCHEDULABLE = {"type": "Unschedulable", "status": "True"}


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    with player() as function:
        yield function


def annotated(value: str) -> Object:
    return manifest("v1", "ConfigMap", metadata={"name": "c", "annotations": {"example.com/input": value}})


def ready(message: str) -> Object:
    return site(conditions=[{"type": "Ready", "status": "True", "message": message}])


def retried(count: int) -> Object:
    progress = json.dumps({"started": "", "retries": count})
    return site({"annotations": {"example.com/kopf-managed": "yes", "example.com/create": progress}})


def note_time(previous: Object) -> Object:
    return annotated(previous["metadata"]["creationTimestamp"])


def note_uid(owner: Object) -> Object:
    return config_map(owner=owner["metadata"]["uid"])


@pytest.mark.parametrize(
    ("tolerance", "goal", "references", "actions"),
    [
        ("varying", None, [[config_map(a="x")], [config_map(a="y")]], [config_map(a="z")]),
        ("incidental", None, [[site(), note_uid]], [site(), note_uid]),
        ("bookkeeping", None, [[site(spec={"a": 2})]], [site(spec={"a": 1}), site(spec={"a": 2})]),
        ("equivalent-form", None, [[site(spec={"quota": "1Gi"})]], [site(spec={"quota": "1024Mi"})]),
        ("equivalent-form", None, [[site(a=1)]], [site(a=1, plain=[])]),
        ("list-order", None, [[site(set=["a", "b"])]], [site(set=["b", "a"])]),
        ("list-order", Goal.SAMPLE, [[site(atomic=["a", "b"])]], [site(atomic=["b", "a"])]),
        ("status-message", None, [[ready("created")]], [ready("found")]),
        ("status-message", Goal.SAMPLE, [[site(reason="Created")]], [site(reason="Updated")]),
        ("kopf-record", None, [[retried(1)]], [retried(2)]),
        ("kopf-record", Goal.SAMPLE, [[site()]], [retried(1)]),
        ("history-field", None, [[site(syncDuration="1s")]], [site(syncDuration="2s")]),
        ("history-field", Goal.SAMPLE, [[site(lastAction="Create")]], [site(lastAction="Update")]),
        ("history-field", Goal.SAMPLE, [[annotated("1")]], [annotated("3")]),
        ("history-field", Goal.SAMPLE, [[site(a=1)]], [site(a=1, resized=True)]),
        ("history-field", Goal.SAMPLE, [[site(plain=["a"])]], [site(plain=["a", "gone"])]),
        ("history-field", Goal.SAMPLE, [[site(a=1)]], [site(a=1, conditions=[UNSCHEDULABLE])]),
        ("added-record", Goal.SAMPLE, [[site(), config_map()]], [site(), config_map(), note_time]),
        ("managed-object", Goal.GONE, [[]], [pvc("data")]),
        ("shared-object", Goal.UNDISTURBED, [[config_map(a="x")]], [config_map(a="x", b="y")]),
        ("opaque-annotation", Goal.SAMPLE, [[annotated("9265358979323846264")]], [annotated("14159265358979323846")]),
        ("fewer-writes", None, [TWICE], ONCE),
        ("transient-object", None, [[]], TWICE[:2]),
        ("recreated-dependent", None, [ONCE], TWICE),
    ],
)
def test_a_tolerance_can_be_turned_off(
    play: Play, tolerance: str, goal: Goal | None, references: list[list[Action]], actions: list[Action]
):
    usual = [play(*reference) for reference in references]
    state = play(*actions)
    empty = play()

    def assess(tolerances: Tolerances) -> Assessment:
        if goal is None:
            return assess_step(ExpectedState(usual, tolerances), state, has_deleted_sample=actions is TWICE)
        known = SampleStates(SAMPLE, [empty], usual, {"sites", "configmaps"}, tolerances)
        return known.assess(goal, state, Start(empty, usual[0]))

    tolerances = Tolerances()
    assessment = assess(tolerances)
    assert not assessment.violations
    assert bool(assessment.warnings) == (TOLERANCES[tolerance].effect is Effect.WARN)
    assert {tolerance} <= {one.id for one in tolerances.list_applied()} <= {tolerance, "bookkeeping", "incidental"}
    assert assess(Tolerances(disabled=[tolerance])).violations


def test_leases_and_retired_objects_are_compared_on_request(play: Play):
    actions = manifest("coordination.k8s.io/v1", "Lease"), deployment("web", replicas=0)
    for disabled, kinds in (([], set()), (["events-and-leases", "retired-object"], {"Lease", "ReplicaSet"})):
        tolerances = Tolerances(disabled=disabled)
        comparison = ExpectedState([play()], tolerances).compare(play(*actions, tolerances=tolerances))
        assert {one.name.kind for one in comparison.differences} & {"Lease", "ReplicaSet"} == kinds


def test_each_tolerance_has_its_condition_beside_its_entry():
    for tolerance in TOLERANCES.values():
        assert isinstance(tolerance, ToleranceWithCondition) or tolerance.covers_field or tolerance.covers_difference


def test_an_unknown_id_is_rejected():
    with pytest.raises(ValueError, match="the tolerance 'order' is unknown: expected one of .*list-order"):
        Tolerances(disabled=["order"])


def test_an_operator_that_has_missed_steps_need_not_create_an_object_but_must_not_delete_it(play: Play):
    empty, reference = play(), play(*ONCE)
    before, expected = ExpectedState([empty]), ExpectedState([reference])
    assert assess_step(expected, empty, equivalent=before) == Assessment(has_missed_steps=True)
    assert assess_step(expected, play(*TWICE[:2]), equivalent=before).violations
    assert assess_step(expected, play(config_map(a="x")), equivalent=before).violations
    strict = ExpectedState([reference], Tolerances(disabled=["missed-step"]))
    assert assess_step(strict, empty, equivalent=before).violations


def test_after_a_deletion_only_the_dependents_of_a_deleted_owner_may_be_created_again(play: Play):
    def build_service(owner: Object) -> Object:
        reference = {"apiVersion": "example.com/v1", "kind": "Site", "name": "blog", "uid": owner["metadata"]["uid"]}
        spec = {"selector": {"app": "blog"}, "ports": [{"port": 80}]}
        return manifest("v1", "Service", metadata={"name": "web", "ownerReferences": [reference]}, spec=spec)

    life = [site(), build_service, "site/blog"]
    expected = ExpectedState([play(*ONCE, *life)])

    def build_orphan(service: Object) -> Object:
        return build_service({"metadata": service["metadata"]["ownerReferences"][0]})

    assessment = assess_step(expected, play(*TWICE, *life, build_orphan), has_deleted=True)
    assert {str(one.name) for one in assessment.violations} == {"configmap/c"}
    assert {"Service", "Endpoints"} <= {warning.difference.name.kind for warning in assessment.warnings}


def test_a_hash_is_a_violation_in_a_pod_template_or_beside_another_difference(play: Play):
    def web(own: str, of_template: str = "0a1b2c3d") -> Object:
        obj = deployment("web", replicas=1)
        obj["metadata"]["annotations"] = {"input": own}
        obj["spec"]["template"]["metadata"]["annotations"] = {"config": of_template}
        return obj

    empty = play()
    known = SampleStates(SAMPLE, [empty], [play(web("0a1b2c3d"))], {"deployments", "replicasets"}, Tolerances())
    start = Start(empty, empty)
    assert not known.assess(Goal.SAMPLE, play(web("4e5f6a7b")), start).violations
    for actions in ([web("0a1b2c3d", "4e5f6a7b")], [web("4e5f6a7b"), config_map()], [web("production")]):
        assessment = known.assess(Goal.SAMPLE, play(*actions), start)
        assert assessment.violations and not assessment.warnings


@pytest.mark.parametrize(("annotation", "is_violation"), [("config", True), ("input", False)])
def test_a_hash_in_a_pod_is_a_violation_if_a_template_has_that_annotation(
    play: Play, annotation: str, is_violation: bool
):
    """Such a pod has missed a rollout, even if the operator itself writes pods."""
    workload = deployment("web", replicas=0)
    workload["spec"]["template"]["metadata"]["annotations"] = {"config": "0a1b2c3d"}

    def run(digest: str) -> EndState:
        annotated_pod = pod()
        annotated_pod["metadata"]["annotations"] = {annotation: digest}
        return play(workload, annotated_pod)

    empty = play()
    known = SampleStates(SAMPLE, [empty], [run("0a1b2c3d")], {"deployments", "pods"}, Tolerances())
    assessment = known.assess(Goal.SAMPLE, run("4e5f6a7b"), Start(empty, empty))
    assert (bool(assessment.violations), bool(assessment.warnings)) == (is_violation, not is_violation)


def test_the_mask_of_a_difference_silences_it(play: Play):
    def build(number: int) -> list[Action]:
        keys = dict.fromkeys(["a b", "a:b", "a.b/c", "a[0].b", "swordfish", "ä\n"], number)
        spec = {"keys": keys, "items": [{"name": "x]", "a": number}, {"a": number}], "plain": ["a", "b"][::number]}
        return [
            secret(password="swordfish", pin=str(number)),
            manifest("rbac.authorization.k8s.io/v1", "ClusterRole", f"system:n{number}"),
            site(spec=spec | {f"only{number}": {"a": [1]}}),
            deployment("web", replicas=number + 1),
        ]

    reference, state = play(*build(1), *ONCE), play(*build(-1), *TWICE)
    violations = assess_step(ExpectedState([reference]), state).violations
    assert {one.kind for one in violations} == {"missing", "surplus", "field", "order", "recreated"}
    for violation in violations:
        assert "swordfish" not in violation.mask + repr(violation)
        remaining = assess_step(ExpectedState([reference], Tolerances([violation.mask])), state).violations
        assert remaining and violation.key not in [one.key for one in remaining], violation.mask
