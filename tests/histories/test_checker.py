"""The checker of histories: it accepts every history of a correct server, and names what is wrong with a bad one."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from random import Random

import pytest

from tests.histories.checker import check_history
from tests.histories.history import NO_RESPONSE, Change, Key, Problem, Request, State, Verb

KEY = Key("configmaps", "default", "counter")


class Script:
    """Builds the history of one object. Things happen in the order of the calls."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.changes: list[Change] = []
        self.state: State | None = None
        self._moments = itertools.count(1)

    def start(self, verb: Verb, **fields) -> Request:
        self.requests.append(Request(verb, KEY, started=next(self._moments), **fields))
        return self.requests[-1]

    def start_increment(self) -> Request:
        state = self.state
        counter = str(int(state.counter) + 1)
        return self.start(Verb.UPDATE, counter=counter, note=state.note, if_revision=state.revision)

    def apply(self, request: Request, **altered) -> State:
        """Makes the change of a write, without any check. Returns what its response would contain."""
        before, revision = self.state, len(self.changes) + 1
        match request.verb:
            case Verb.CREATE:
                self.state = State(f"uid-{request.started}", revision, request.counter, request.note)._replace(
                    **altered
                )
            case Verb.DELETE:
                self.state = None
            case _:
                counter = request.counter or before.counter
                self.state = State(before.uid, revision, counter, request.note)._replace(**altered)
        self.changes.append(Change(KEY, revision, before, self.state, next(self._moments)))
        return self.state or State(before.uid, 0)

    def end(self, request: Request, status: int, result: State | None = None) -> Request:
        request.status, request.result, request.ended = status, result, next(self._moments)
        return request

    def write(self, verb: Verb, **fields) -> State:
        request = self.start(verb, **fields)
        return self.end(request, 200, self.apply(request)).result

    def create(self) -> State:
        return self.write(Verb.CREATE, counter="0", note=f"note-{len(self.requests)}")

    def problems(self) -> list[Problem]:
        return [violation.problem for violation in check_history(self.requests, self.changes).violations]


@pytest.fixture
def script() -> Script:
    """A history in which the object has just been created."""
    script = Script()
    script.create()
    return script


def test_two_acknowledged_updates_with_equal_values_are_not_one_change(script):
    first, second = script.start_increment(), script.start_increment()
    result = script.apply(first)
    script.end(first, 200, result)
    script.end(second, 200, result)
    assert script.problems() == [Problem.SHARED_CHANGE]


@pytest.mark.parametrize("statuses", [(200, 409), (200, 500), (500, 409), (NO_RESPONSE, 504)])
def test_one_of_two_updates_with_equal_values_may_win(script, statuses):
    first, second = script.start_increment(), script.start_increment()
    result = script.apply(first)
    script.end(first, statuses[0], result if statuses[0] == 200 else None)
    script.end(second, statuses[1])
    assert script.problems() == []


def test_two_acknowledged_deletes_are_not_one_change(script):
    first, second = script.start(Verb.DELETE), script.start(Verb.DELETE)
    result = script.apply(first)
    script.end(first, 200, result)
    script.end(second, 200, result)
    assert script.problems() == [Problem.SHARED_CHANGE]


@pytest.mark.parametrize("status", [200, 500])
def test_a_delete_must_not_also_remove_the_replacement(script, status):
    delete = script.start(Verb.DELETE)
    script.apply(delete)
    script.create()
    result = script.apply(delete)
    script.end(delete, status, result if status == 200 else None)
    assert script.problems() == [Problem.APPLIED_TWICE]


def test_an_old_delete_with_an_unknown_outcome_does_not_excuse_the_deletion_of_a_later_object(script):
    script.write(Verb.DELETE)
    delete = script.end(script.start(Verb.DELETE), 500)
    script.create()
    script.apply(delete)
    assert script.problems() == [Problem.UNEXPLAINED_CHANGE]


@pytest.mark.parametrize("status", [201, 500])
def test_a_create_must_not_be_applied_twice(status):
    script = Script()
    create = script.start(Verb.CREATE, counter="0", note="unique")
    result = script.apply(create)
    script.end(create, status, result if status == 201 else None)
    script.write(Verb.DELETE)
    script.apply(create)
    script.write(Verb.DELETE)
    assert script.problems() == [Problem.APPLIED_TWICE]


def test_a_patch_must_not_be_applied_twice(script):
    patch = script.start(Verb.PATCH, note="mine")
    script.apply(patch)
    script.write(Verb.PATCH, note="other")
    script.end(patch, 200, script.apply(patch))
    assert script.problems() == [Problem.APPLIED_TWICE]


@pytest.mark.parametrize("status", [409, 429])
def test_a_rejected_update_must_not_be_applied(script, status):
    update = script.start_increment()
    script.apply(update)
    script.end(update, status)
    assert script.problems() == [Problem.REJECTED_BUT_APPLIED]


def test_a_delete_that_gets_not_found_must_not_be_applied(script):
    delete = script.start(Verb.DELETE)
    script.apply(delete)
    script.end(delete, 404)
    assert script.problems() == [Problem.REJECTED_BUT_APPLIED]


def test_a_write_with_an_unknown_outcome_may_be_applied_after_its_request(script):
    script.write(Verb.DELETE)
    create = script.end(script.start(Verb.CREATE, counter="0", note="late"), 500)
    script.create()
    script.write(Verb.DELETE)
    script.apply(create)
    script.write(Verb.PATCH, note="next")
    assert check_history(script.requests, script.changes)[:2] == ([], 1)


def test_a_change_is_not_explained_by_a_request_that_started_after_it(script):
    script.apply(Request(Verb.DELETE, KEY))
    script.end(script.start(Verb.DELETE), 500)
    assert script.problems() == [Problem.UNEXPLAINED_CHANGE]


def test_requests_with_an_unknown_outcome_are_assigned_so_that_each_change_gets_one(script):
    any_object, this_object = script.start(Verb.DELETE), script.start(Verb.DELETE, if_uid=script.state.uid)
    script.apply(this_object)
    script.create()
    script.apply(any_object)
    script.end(any_object, 500)
    script.end(this_object, 500)
    assert script.problems() == []


@pytest.mark.parametrize("verb", [Verb.UPDATE, Verb.DELETE])
def test_an_acknowledged_write_must_be_in_the_store(script, verb):
    script.end(script.start(verb), 200, script.state._replace(revision=9))
    assert script.problems() == [Problem.LOST_WRITE]


@pytest.mark.parametrize("verb", [Verb.UPDATE, Verb.DELETE])
def test_a_write_must_not_ignore_its_precondition(script, verb):
    stale = script.state
    script.write(Verb.PATCH, note="newer")
    script.write(verb, counter="1", if_revision=stale.revision)
    assert script.problems() == [Problem.WRONG_EFFECT]


@pytest.mark.parametrize(
    ("asked", "altered"),
    [({}, {"counter": "7"}), ({}, {"note": "x"}), ({}, {"uid": "x"}), ({"node_port": 30001}, {"node_ports": (30002,)})],
)
def test_a_patch_must_write_what_it_asks_for_and_nothing_else(script, asked, altered):
    patch = script.start(Verb.PATCH, note="mine", **asked)
    script.end(patch, 200, script.apply(patch, **altered))
    assert script.problems() == [Problem.WRONG_EFFECT]


def test_a_response_must_be_the_stored_object(script):
    patch = script.start(Verb.PATCH, note="mine")
    script.end(patch, 200, script.apply(patch)._replace(node_ports=(30001,)))
    assert script.problems() == [Problem.WRONG_EFFECT]


def test_a_write_must_not_claim_a_change_from_before_its_request(script):
    winner = script.start_increment()
    result = script.apply(winner)
    script.end(winner, 500)
    loser = script.start(Verb.UPDATE, counter=winner.counter, note=winner.note, if_revision=winner.if_revision)
    script.end(loser, 200, result)
    assert script.problems() == [Problem.OUTSIDE_REQUEST]


def test_a_read_may_return_any_state_during_its_request(script):
    reads = [script.start(Verb.GET) for _ in range(3)]
    states = [script.state, script.write(Verb.PATCH, note="second")]
    script.write(Verb.DELETE)
    script.end(reads[0], 200, states[0])
    script.end(reads[1], 200, states[1])
    script.end(reads[2], 404)
    assert script.problems() == []


def test_a_read_must_not_be_stale(script):
    stale = script.state
    script.write(Verb.PATCH, note="newer")
    script.end(script.start(Verb.GET), 200, stale)
    assert script.problems() == [Problem.WRONG_READ]


def test_a_read_must_not_be_older_than_an_earlier_read_even_if_the_watch_lags(script):
    stale, patch = script.state, script.start(Verb.PATCH, note="newer")
    script.end(script.start(Verb.GET), 200, script.apply(patch))
    script.end(script.start(Verb.GET), 200, stale)
    script.end(patch, 500)
    script.changes[-1] = script.changes[-1]._replace(seen=1000)
    assert script.problems() == [Problem.WRONG_READ]


def test_a_read_must_not_return_what_was_never_stored(script):
    script.end(script.start(Verb.GET), 200, script.state._replace(counter="7"))
    assert script.problems() == [Problem.WRONG_READ]


@pytest.mark.parametrize(
    ("verb", "status", "fields"),
    [
        *((verb, 404, {}) for verb in Verb),
        (Verb.UPDATE, 409, {"if_revision": 1}),
        (Verb.DELETE, 409, {"if_uid": "uid-1"}),
        (Verb.PATCH, 409, {}),
        (Verb.PATCH, 422, {}),
        (Verb.GET, 403, {}),
    ],
)
def test_a_rejection_must_not_rest_on_a_later_state(script, verb, status, fields):
    script.end(script.start(verb, **fields), status)
    script.write(Verb.PATCH, note="later")
    script.write(Verb.DELETE)
    assert script.problems() == [Problem.WRONG_REJECTION]


def test_a_create_must_not_conflict_with_a_deleted_object(script):
    script.write(Verb.DELETE)
    script.end(script.start(Verb.CREATE), 409)
    assert script.problems() == [Problem.WRONG_REJECTION]


def serve_correctly(script: Script, random: Random) -> Iterator[None]:
    """Plays one random request on a correct server. Other requests may proceed at each `yield`."""
    verb, seen = random.choice(list(Verb)), script.state
    if verb is Verb.UPDATE and seen is not None:
        request = script.start_increment()
    elif verb in (Verb.CREATE, Verb.PATCH):
        request = script.start(verb, counter="0" if verb is Verb.CREATE else "", note=str(random.random()))
    else:
        request = script.start(Verb.DELETE if verb is Verb.DELETE else Verb.GET)
    yield

    read, result = script.state, None
    if request.verb is Verb.CREATE:
        status = 201 if read is None else 409
    elif read is None:
        status = 404
    else:
        status = 200 if request.if_revision in (0, read.revision) else 409
    is_write = status < 300 and request.verb is not Verb.GET
    if is_write and random.random() < 0.3:
        script.end(request, 500)
        for _ in range(random.randrange(3)):
            yield
        if script.state == read:  # the condition of the late write
            script.apply(request)
        return
    if status < 300:
        result = script.apply(request) if is_write else read
    yield
    script.end(request, status, result)


def test_no_random_history_of_a_correct_server_has_a_violation():
    late_writes = 0
    for seed in range(30):
        script, random = Script(), Random(seed)
        waiting = [serve_correctly(script, random) for _ in range(100)]
        while waiting:
            steps = random.choice(waiting[:5])
            if next(steps, "ended") == "ended":
                waiting.remove(steps)
        lag = random.randrange(20)
        verdict = check_history(script.requests, [one._replace(seen=one.seen + lag) for one in script.changes])
        assert not verdict.violations, (seed, str(verdict.violations[0]))
        late_writes += verdict.applied_late
    assert late_writes


@pytest.mark.parametrize(
    ("message", "held"),
    [
        ("Invalid value: 30001: provided port is already allocated", {"node_ports": (30001,)}),
        ("failed to allocate IP 10.96.0.21: provided IP is already allocated", {"cluster_ips": ("10.96.0.21",)}),
    ],
)
def test_a_port_or_an_address_is_only_allocated_while_a_service_has_it(script, message, held):
    patch = script.start(Verb.PATCH, note="allocates")
    script.end(patch, 200, script.apply(patch, **held))
    script.end(script.start(Verb.CREATE, message=message), 422)
    assert script.problems() == []
    script.write(Verb.DELETE)
    script.end(script.start(Verb.CREATE, message=message), 422)
    assert script.problems() == [Problem.WRONG_REJECTION]
