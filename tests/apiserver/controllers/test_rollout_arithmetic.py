"""Computing the sizes of ReplicaSets during a rollout, and the order in which pods are deleted. Pure functions."""

from __future__ import annotations

import pytest

from apiserver.controllers.deployment.rollout import (
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    next_new_size,
    resolve_limits,
    same_template,
    scale,
    scale_down_old,
    template_hash,
    with_hash,
)
from apiserver.controllers.workload.pod_control import Expectations
from apiserver.controllers.workload.pods import rank_for_deletion
from tests.helpers import builders


def rolling_deployment(replicas: int, surge: int | str = "25%", unavailable: int | str = "25%") -> dict:
    rolling = {"maxSurge": surge, "maxUnavailable": unavailable}
    return builders.deployment(replicas=replicas, strategy={"type": "RollingUpdate", "rollingUpdate": rolling})


def replica_set(name: str, replicas: int, available: int = 0, **annotations: int) -> dict:
    metadata = {"name": name, "uid": name, "creationTimestamp": f"2024-01-01T00:00:0{name[-1]}Z"}
    metadata["annotations"] = {key: str(value) for key, value in annotations.items()}
    return {"metadata": metadata, "spec": {"replicas": replicas}, "status": {"availableReplicas": available}}


@pytest.mark.parametrize(
    ("replicas", "surge", "unavailable", "expected"),
    [
        (10, "25%", "25%", (3, 2)),  # surge is rounded up, unavailable is rounded down
        (1, "25%", "25%", (1, 0)),
        (3, 0, "25%", (0, 1)),  # both would be 0, and the rollout could never proceed
        (4, 1, 1, (1, 1)),
        (4, "100%", 0, (4, 0)),
    ],
)
def test_percentages_are_resolved_to_numbers_of_pods(replicas, surge, unavailable, expected):
    assert resolve_limits(rolling_deployment(replicas, surge, unavailable)) == expected


def test_the_new_replica_set_grows_up_to_the_surge():
    old, new = replica_set("rs1", 10, 10), replica_set("rs2", 0)
    assert next_new_size(rolling_deployment(10, 3, 2), [old, new], new) == 3
    assert next_new_size(rolling_deployment(10, 0, 2), [old, new], new) == 0
    assert (
        next_new_size(
            rolling_deployment(10, 3, 2), [replica_set("rs1", 5), replica_set("rs2", 8)], replica_set("rs2", 8)
        )
        == 8
    )


def test_old_replica_sets_shrink_while_enough_pods_are_available():
    old, new = replica_set("rs1", 10, 10), replica_set("rs2", 3, 0)
    (resize,) = scale_down_old(rolling_deployment(10, 3, 2), [old, new], [old], new)
    assert resize.replicas == 8
    assert scale_down_old(rolling_deployment(10, 3, 0), [old, new], [old], new) == []


def test_unavailable_old_replicas_are_removed_first():
    older, old, new = replica_set("rs1", 8, 8), replica_set("rs2", 2, 0), replica_set("rs3", 2, 2)
    resizes = scale_down_old(rolling_deployment(10, 2, 2), [older, old, new], [older, old], new)
    assert {r.replica_set["metadata"]["name"]: r.replicas for r in resizes} == {"rs1": 6, "rs2": 0}


def test_scaling_during_a_rollout_is_proportional():
    sizes = {DESIRED_REPLICAS: 10, MAX_REPLICAS: 13}
    old, new = replica_set("rs1", 8, 8, **sizes), replica_set("rs2", 5, 0, **sizes)
    resizes = {r.replica_set["metadata"]["name"]: r.replicas for r in scale(rolling_deployment(20, 3, 2), new, [old])}
    assert sum(resizes.values()) == 23
    assert resizes == {"rs1": 14, "rs2": 9}
    none = {r.replica_set["metadata"]["name"]: r.replicas for r in scale(rolling_deployment(0, 3, 2), new, [old])}
    assert none == {"rs1": 0, "rs2": 0}


def test_the_template_hash_ignores_the_order_of_fields():
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    value = template_hash(template)
    assert value == template_hash({"spec": template["spec"], "metadata": template["metadata"]})
    assert value != template_hash(template, collisions=1)
    assert same_template(with_hash(template, value), template)
    assert template["metadata"]["labels"] == {"a": "b"}, "with_hash changed the template that it was given"


def ranked_pod(name: str, **fields) -> dict:
    """Builds a pod with the fields that decide which pod a ReplicaSet deletes first."""
    ready = fields.get("ready_since")
    conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": ready}] if ready else []
    restarts = [{"restartCount": fields.get("restarts", 0)}]
    cost = {"controller.kubernetes.io/pod-deletion-cost": str(fields["cost"])} if "cost" in fields else {}
    return builders.pod(
        name,
        metadata={"creationTimestamp": fields.get("created", "2024-01-01T00:00:00Z"), "annotations": cost},
        status={"phase": fields.get("phase", "Running"), "conditions": conditions, "containerStatuses": restarts},
        nodeName=fields.get("node", ""),
    )


NOON = "2024-01-01T12:00:00Z"
ONE = "2024-01-01T13:00:00Z"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (ranked_pod("x"), ranked_pod("y", node="n")),
        (ranked_pod("x", node="n", phase="Pending"), ranked_pod("y", node="m")),
        (ranked_pod("x", node="n"), ranked_pod("y", node="m", ready_since=NOON)),
        (ranked_pod("x", node="n", ready_since=NOON, cost=-1), ranked_pod("y", node="m", ready_since=NOON)),
        (ranked_pod("x", node="n", ready_since=ONE), ranked_pod("y", node="m", ready_since=NOON)),
        (ranked_pod("x", node="n", ready_since=NOON, restarts=3), ranked_pod("y", node="m", ready_since=NOON)),
        (
            ranked_pod("x", node="n", ready_since=NOON, created=ONE),
            ranked_pod("y", node="m", ready_since=NOON, created=NOON),
        ),
    ],
)
def test_which_of_two_pods_is_deleted_first(first, second):
    assert rank_for_deletion([second, first])[0] is first
    assert rank_for_deletion([first, second])[0] is first


def test_pods_sharing_a_node_are_deleted_first():
    pods = [
        ranked_pod("a", node="n", ready_since=NOON),
        ranked_pod("b", node="m", ready_since=NOON),
        ranked_pod("c", node="m", ready_since=NOON),
    ]
    assert rank_for_deletion(pods)[0]["spec"]["nodeName"] == "m"


def test_expectations_are_satisfied_when_observed_or_expired(clock):
    expectations = Expectations(clock)
    expectations.expect("k", 2, [])
    assert not expectations.satisfied("k")
    expectations.creation_seen("k")
    expectations.creation_seen("k")
    assert expectations.satisfied("k")
    expectations.expect("k", 0, ["u", "v"])
    expectations.deletion_seen("k", "u")
    expectations.deletion_seen("k", "u")
    assert not expectations.satisfied("k")
    clock.advance(300.0)
    assert expectations.satisfied("k")
