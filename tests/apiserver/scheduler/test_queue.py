"""The scheduling queue, and invariants of the scheduler's cache."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.scheduler import PodInfo, PodKey
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.queue.queue import SchedulingQueue
from tests.helpers import builders
from tests.helpers.clocks import ManualClock
from tests.helpers.repetitions import more_examples


def queued_pod(name: str, *, priority: int = 0, node: str = "", gates: bool = False, uid: str = "") -> PodInfo:
    spec = {"priority": priority, "nodeName": node, "containers": builders.requesting(cpu="100m")}
    if gates:
        spec["schedulingGates"] = [{"name": "g"}]
    return PodInfo(builders.pod(name, namespace="d", metadata={"uid": uid or name}, **spec))


def key(name: str) -> PodKey:
    """Returns the key of `queued_pod(name)`."""
    return PodKey("d", name, name)


def make_queue(clock: ManualClock, **options: bool) -> SchedulingQueue:
    return SchedulingQueue(
        clock, lambda info, added_s: (-info.priority, added_s), lambda info: () if info.gates else None, **options
    )


def pop_all(queue: SchedulingQueue) -> list[str]:
    """Pops all pods that are ready, and returns their names in queue order."""
    popped = []
    while (queued := queue.pop()) is not None:
        popped.append(queued.info.key.name)
    return popped


def test_pods_are_popped_by_priority_and_then_by_age():
    clock = ManualClock()
    queue = make_queue(clock)
    for name, priority in (("a", 0), ("b", 10), ("c", 0), ("d", 10)):
        queue.add(queued_pod(name, priority=priority))
        clock.advance(1)
    assert pop_all(queue) == ["b", "d", "a", "c"]


def test_an_event_that_can_help_readies_a_pod_after_its_backoff():
    clock = ManualClock()
    queue = make_queue(clock, pops_from_backoff=False)
    queue.add(queued_pod("a"))
    queued = queue.pop()
    queue.add_unschedulable(queued, ("Node/Add",))
    queue.on_event("Pod/Delete")
    assert queue.counts()["unschedulable"] == 1
    queue.on_event("Node/Add")
    assert queue.pop() is None
    assert queue.next_due_s() == 1.0
    clock.advance(1)
    assert queue.pop() is queued
    queue.add_unschedulable(queued, ("Node/Add",))
    queue.on_event("Node/Add")
    assert queue.next_due_s() == 2.0, "the backoff did not double"


def test_a_rejected_pod_skips_its_backoff_only_while_no_pod_is_active():
    queue = make_queue(ManualClock())
    for name, priority in (("low", 1), ("high", 2), ("broken", 3)):
        queue.add(queued_pod(name, priority=priority))
        queue.add_unschedulable(queue.pop(), ("*",) if name == "broken" else ("Node/Add",))
    queue.add(queued_pod("new"))
    queue.on_event("Node/Add")
    assert pop_all(queue) == ["new", "high", "low"]


def test_a_preemptor_is_not_retried_while_its_victims_are_being_deleted():
    queue = make_queue(ManualClock())
    queue.add(queued_pod("a"))
    queued = queue.pop()
    queue.start_preemption(key("a"))
    queue.add_unschedulable(queued, ("Pod/Delete",))
    queue.on_event("Pod/Delete")
    assert queue.pop() is None
    queue.end_preemption(key("a"), has_failed=False)
    assert queue.pop() is queued


def test_the_backoff_doubles_up_to_ten_seconds():
    queue = make_queue(ManualClock())
    assert [queue.backoff_s(n) for n in (0, 1, 2, 3, 4, 5, 50)] == [0, 1, 2, 4, 8, 10, 10]


def test_an_error_does_not_delay_a_pod_that_has_long_been_unschedulable():
    clock = ManualClock()
    queue = make_queue(clock)
    queue.add(queued_pod("a"))
    for _ in range(4):
        queue.add_unschedulable(queue.pop(), ("Node/Add",))
        queue.on_event("Node/Add")
        clock.advance(10)
    queue.add_unschedulable(queue.pop(), ("*",))
    assert queue.next_due_s() == 1.0
    clock.advance(1)
    queue.add_unschedulable(queue.pop(), ("*",))
    assert queue.next_due_s() == 2.0


def test_an_event_while_a_pod_is_in_flight_is_not_missed():
    clock = ManualClock()
    queue = make_queue(clock)
    queue.add(queued_pod("a"))
    queued = queue.pop()
    queue.on_event("Node/Add")
    queue.add_unschedulable(queued, ("Node/Add",))
    assert queue.counts()["unschedulable"] == 0
    clock.advance(1)
    assert queue.pop() is queued


def test_an_unschedulable_pod_is_retried_after_five_minutes():
    clock = ManualClock()
    queue = make_queue(clock)
    queue.add(queued_pod("a"))
    queue.add_unschedulable(queue.pop(), ())
    assert queue.next_due_s() == 300.0
    clock.advance(300)
    assert pop_all(queue) == ["a"]


def test_a_pod_is_ready_at_its_due_time():
    """Otherwise the scheduler would busy-loop, and time would stand still in a cluster with `time="manual"`."""
    for number in range(100):
        clock = ManualClock()
        clock.advance(number * 7.7)
        queue = make_queue(clock)
        queue.add(queued_pod("a"))
        queue.add_unschedulable(queue.pop(), ())
        while (left_s := queue.next_due_s()) != 0:
            clock.advance(left_s)
        assert pop_all(queue) == ["a"]


def test_gated_pods_are_not_popped_until_their_gates_are_removed():
    queue = make_queue(ManualClock())
    queue.add(queued_pod("a", gates=True))
    assert queue.pop() is None
    assert queue.counts()["gated"] == 1
    queue.add(queued_pod("a"))
    assert pop_all(queue) == ["a"]


def test_a_pod_still_gets_its_event_after_another_pod_stopped_waiting_for_it():
    queue = make_queue(ManualClock())
    for name in "ab":
        queue.add(queued_pod(name))
        queue.add_unschedulable(queue.pop(), ("Node/Add", f"Claim/Add {name}"))
    queue.on_event("Claim/Add a")
    assert pop_all(queue) == ["a"]
    queue.on_event("Node/Add")
    assert pop_all(queue) == ["b"]


@pytest.mark.parametrize("hint", ["Node/Add", "*"])
def test_a_pod_that_is_removed_at_any_point_leaves_nothing_behind(hint: str):
    clock = ManualClock()
    steps = [
        lambda: queue.add(queued_pod("a", gates=True)),
        lambda: queue.add(queued_pod("a")),
        lambda: popped.append(queue.pop()),
        lambda: queue.add_unschedulable(popped[-1], (hint,)),
        lambda: queue.on_event("Node/Add"),
    ]
    for count in range(1, len(steps) + 1):
        queue, popped = make_queue(clock), []
        for step in steps[:count]:
            step()
        queue.remove(key("a"))
        assert not any(queue.counts().values())
        clock.advance(300)
        assert (queue.pop(), queue.next_due_s()) == (None, None)


def test_a_rejection_ends_a_series_of_errors():
    clock = ManualClock()
    queue = make_queue(clock)
    queue.add(queued_pod("a"))
    for hint in ("*", "*", "Node/Add"):
        queue.add_unschedulable(queue.pop(), (hint,))
        queue.on_event("Node/Add")
        clock.advance(10)
    queue.add_unschedulable(queue.pop(), ("*",))
    assert queue.next_due_s() == 1.0


def test_equal_pods_of_different_priorities_do_not_wait_for_each_other():
    """The one with the higher priority may preempt pods."""
    queue = make_queue(ManualClock())
    for priority, name in enumerate(("low", "high")):
        queue.add(queued_pod(name, priority=priority))
        park_all(queue, "Node/Add")
    queue.on_event("Node/Add")
    assert pop_all(queue) == ["high", "low"]


def test_a_pod_removed_in_flight_cannot_be_parked():
    queue = make_queue(ManualClock())
    queue.add(queued_pod("a"))
    queued = queue.pop()
    queue.remove(queued.info.key)
    queue.add_unschedulable(queued, ("*",))
    assert len(queue) == 0
    assert queue.next_due_s() is None


def test_a_recreated_pod_is_independent_of_the_old_one():
    clock = ManualClock()
    queue = make_queue(clock)
    queue.add(queued_pod("a"))
    old = queue.pop()
    queue.remove(old.info.key)  # deleted during its binding
    queue.add(queued_pod("a", uid="new"))
    new = queue.pop()
    assert new is not old and new.attempts == 1
    assert not queue.add_unschedulable(old, ("*",)), "the deleted pod was put back"
    assert queue.add_unschedulable(new, ("*",))
    clock.advance(1)
    assert queue.pop() is new
    queue.remove(old.info.key)
    assert len(queue) == 1


def small_node(name: str) -> dict:
    return builders.node(name, status={"allocatable": {"cpu": "4", "pods": "10"}})


@more_examples(2)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["assume", "forget", "set_pod", "remove_pod", "set_node", "remove_node", "snapshot"]),
            st.integers(0, 3),
            st.integers(0, 2),
        ),
        max_size=60,
    )
)
def test_the_cache_stays_consistent_and_snapshots_never_change(steps: list[tuple[str, int, int]]):
    cache = Cache()
    snapshots: list[tuple[dict, dict]] = []
    for action, pod_number, node_number in steps:
        pod, node = f"p{pod_number}", f"n{node_number}"
        if action == "assume":
            if cache.node_of(key(pod)) is None:
                cache.assume(queued_pod(pod), node)
        elif action == "forget":
            cache.forget(key(pod))
        elif action == "set_pod":
            cache.set_pod(queued_pod(pod, node=node))
        elif action == "remove_pod":
            cache.remove_pod(key(pod))
        elif action == "set_node":
            cache.set_node(small_node(node))
        elif action == "remove_node":
            cache.remove_node(node)
        else:
            snapshot = dict(cache.nodes)
            snapshots.append((snapshot, {name: sorted(info.pods) for name, info in snapshot.items()}))
        for name, info in cache.nodes.items():
            assert all(cache.node_of(pod) == name for pod in info.pods), "a pod is on two nodes"
            assert info.requested.get("cpu", 0) == 100 * len(info.pods)
    for snapshot, pods in snapshots:
        assert {name: sorted(info.pods) for name, info in snapshot.items()} == pods, "a snapshot has changed"


def test_the_watch_overrides_an_assumed_node():
    cache = Cache()
    cache.set_node(small_node("n0"))
    cache.set_node(small_node("n1"))
    cache.assume(queued_pod("p"), "n0")
    cache.set_pod(queued_pod("p", node="n1"))
    cache.forget(key("p"))
    assert cache.node_of(key("p")) == "n1"


def park_all(queue: SchedulingQueue, *queueing_hints: str) -> list[str]:
    """Pops and parks every pod that is ready, as one of equal pods. Returns their names."""
    failed = []
    while (queued := queue.pop()) is not None:
        failed.append(queued.info.key.name)
        queue.add_unschedulable(queued, queueing_hints, equivalence_key="equal")
    return failed


def test_after_an_event_only_one_of_many_equal_pods_is_tried():
    clock = ManualClock()
    queue = make_queue(clock)
    for name in "abcd":
        queue.add(queued_pod(name))
    assert park_all(queue, "Node/Add") == ["a", "b", "c", "d"]
    clock.advance(10)
    queue.on_event("Node/Add")
    assert park_all(queue, "Node/Add") == ["a"], "other pods were tried although a did not fit"
    queue.on_event("Node/Add")
    placed = queue.pop()
    assert placed is not None and placed.info.key.name == "a", "a has lost its place"
    queue.on_event("Node/Add")
    assert queue.pop() is None, "another pod was tried while a was in flight"
    queue.remove(placed.info.key)
    assert pop_all(queue) == ["b"], "the next pod was not tried after a got a node"


@given(st.lists(st.integers(0, 2), max_size=8), st.sampled_from([0, 3, 10, 300]), st.booleans())
def test_pods_get_a_place_in_the_order_of_the_queue(groups: list[int], interval_s: int, is_reversed: bool):
    clock = ManualClock()
    queue = SchedulingQueue(clock, lambda info, _: (-int(info.key.name),) if is_reversed else (), lambda info: None)

    def reject_all() -> None:
        while (queued := queue.pop()) is not None:
            queue.add_unschedulable(queued, ("Pod/Delete",), groups[int(queued.info.key.name)])

    names = [str(number) for number in range(len(groups))]
    for name in names:
        queue.add(queued_pod(name))
        reject_all()
    for name in sorted(names, reverse=is_reversed):
        clock.advance(interval_s)
        queue.on_event("Pod/Delete")
        assert queue.pop().info.key.name == name
        queue.remove(key(name))
        reject_all()


def test_the_pods_behind_a_probe_are_rechecked_in_turn_but_do_not_take_its_place():
    clock = ManualClock()
    queue = make_queue(clock)
    for name in "abc":
        queue.add(queued_pod(name))
    park_all(queue, "Node/Add")
    for name in "bcb":
        clock.advance(300)
        assert park_all(queue, "Node/Add") == ["a", name]
    clock.advance(300)
    queue.add_unschedulable(queue.pop(), ("Node/Add",), "equal")
    queue.on_event("Node/Add")
    assert pop_all(queue) == ["a"]


def test_a_group_is_not_retried_when_its_probe_is_rejected_for_a_broader_reason():
    queue = make_queue(ManualClock())
    for name in "ab":
        queue.add(queued_pod(name))
    park_all(queue, "Node/Add")
    queue.on_event("Node/Add")
    queue.add_unschedulable(queue.pop(), ("Node/Add",), "broad", narrow_key="equal")
    assert queue.pop() is None


def test_an_error_of_one_pod_does_not_stop_equal_ones():
    clock = ManualClock()
    queue = make_queue(clock)
    for name in "ab":
        queue.add(queued_pod(name))
    assert park_all(queue, "Node/Add") == ["a", "b"]
    clock.advance(10)
    queue.on_event("Node/Add")
    tried = queue.pop()
    assert tried is not None and tried.info.key.name == "a"
    queue.add_unschedulable(tried, ("*",))  # it has a node, but the server rejects the binding
    assert pop_all(queue) == ["b"]


def test_new_reasons_are_reported_for_one_of_many_equal_pods():
    clock = ManualClock()
    queue = make_queue(clock)
    reported = []

    def try_all() -> None:
        while (queued := queue.pop()) is not None:
            if queue.should_report(queued):
                reported.append(queued.info.key.name)
            queue.add_unschedulable(queued, ("Node/Add",), equivalence_key="equal")

    for name in "abcd":
        queue.add(queued_pod(name))
    try_all()
    assert reported == ["a", "b", "c", "d"], "the first reason was not reported for each pod"
    clock.advance(10)
    for _ in range(3):
        queue.on_event("Node/Add")
        try_all()
    assert reported[4:] == ["a"]
    clock.advance(10)
    queue.on_event("Node/Add")
    try_all()
    assert reported[5:] == ["a"]


def test_equivalent_pods_are_retried_when_the_preemption_of_their_probe_fails():
    queue = make_queue(ManualClock())
    for name in ("probe", "other"):
        queue.add(queued_pod(name))
        queue.add_unschedulable(queue.pop(), ("Node/Add",), equivalence_key="equal")
    queue.on_event("Node/Add")
    probe = queue.pop()
    queue.on_event("Node/Add")  # while an extender chooses among the victims
    queue.start_preemption(key("probe"))
    queue.add_unschedulable(probe, ("Node/Add",))

    queue.end_preemption(key("probe"), has_failed=True)

    assert pop_all(queue) == ["other"]


def change(**fields: object) -> PodInfo:
    return PodInfo({**queued_pod("a").pod, **fields})


NEWS = {
    "its spec changes": (True, lambda queue: queue.add(queued_pod("a", priority=1))),
    "its labels change": (
        True,
        lambda queue: queue.add(change(metadata={**queued_pod("a").pod["metadata"], "labels": {"a": "b"}})),
    ),
    "it gets a claim": (True, lambda queue: queue.add(change(status={"resourceClaimStatuses": [{"name": "c"}]}))),
    "an event that can help": (True, lambda queue: queue.on_event("Node/Add")),
    "an event of its own claim": (True, lambda queue: queue.on_event("Claim/Add d/own")),
    "an event of any claim": (False, lambda queue: queue.on_event("Claim/Add")),
    "another event": (False, lambda queue: queue.on_event("Pod/Delete")),
    "its condition changes": (
        False,
        lambda queue: queue.add(change(status={"conditions": [{"type": "PodScheduled"}]})),
    ),
}
"""What may happen to the pod "a", and whether it may fit afterward."""


@pytest.mark.parametrize("has_equivalents", [False, True])
@pytest.mark.parametrize("attempts_before", [0, 1])
def test_a_pod_is_retried_exactly_if_news_that_can_help_came_at_any_point_of_its_attempt(
    attempts_before: int, has_equivalents: bool
):
    def reject(queue: SchedulingQueue) -> None:
        queue.add_unschedulable(queued, ("Node/Add", "Claim/Add d/own"), "equal" if has_equivalents else None)

    with_preemption = [
        lambda queue: queue.start_preemption(key("a")),
        reject,
        lambda queue: queue.end_preemption(key("a"), has_failed=False),
    ]
    for steps, (name, (can_help, happen)) in itertools.product([[reject], with_preemption], NEWS.items()):
        for position in range(len(steps) + 1):
            queue = make_queue(ManualClock())
            queue.add(queued_pod("a"))
            queued = queue.pop()
            for _ in range(attempts_before):
                reject(queue)
                queue.on_event("Node/Add")
                assert queue.pop() is queued
            for step in [*steps[:position], happen, *steps[position:]]:
                assert queue.pop() is None, (name, position)
                step(queue)
            assert pop_all(queue) == (["a"] if can_help else []), (name, position)


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_preemptor_may_be_deleted_before_its_victims(has_failed: bool):
    queue = make_queue(ManualClock())
    queue.add(queued_pod("a"))
    queued = queue.pop()
    queue.start_preemption(key("a"))
    queue.add_unschedulable(queued, ("Pod/Delete",))
    queue.remove(key("a"))
    queue.end_preemption(key("a"), has_failed=has_failed)
    assert (len(queue), queue.pop()) == (0, None)


OPERATIONS = st.sampled_from(["add", "add", "fail", "fail", "place", "error", "remove", "update", "event", "wait"])


@more_examples(2)
@given(st.lists(st.tuples(OPERATIONS, st.integers(0, 5)), max_size=60))
def test_no_pod_is_lost(steps: list[tuple[str, int]]):
    clock = ManualClock()
    queue = make_queue(clock)
    waiting: set[str] = set()
    for action, number in steps:
        name = f"p{number}"
        if action == "add" or (action == "update" and name in waiting):
            queue.add(queued_pod(name, priority=number % 2 if action == "add" else 2))
            waiting.add(name)
        elif action == "remove":
            queue.remove(key(name))
            waiting.discard(name)
        elif action == "event":
            queue.on_event("Node/Add")
        elif action == "wait":
            clock.advance(number)
        elif (queued := queue.pop()) is not None:
            if action == "place":
                queue.remove(queued.info.key)
                waiting.discard(queued.info.key.name)
            else:
                queue.add_unschedulable(
                    queued, ("*",) if action == "error" else ("Node/Add",), equivalence_key=number % 2
                )
        assert sum(queue.counts().values()) == len(queue) == len(waiting)
    queue.on_event("Node/Add")
    placed = []
    for _ in range(len(waiting) + 1):
        clock.advance(10)
        while (queued := queue.pop()) is not None:
            placed.append(queued.info.key.name)
            queue.remove(queued.info.key)
    assert sorted(placed) == sorted(waiting)
    assert queue.next_due_s() is None
