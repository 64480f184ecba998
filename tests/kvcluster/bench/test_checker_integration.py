"""The checker of watch tests, on generated histories: an honest server has no violation, and each lie has its own."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random

import pytest

from kvcluster.bench.driver import CREATE, DAMAGED, DELETE, FOREIGN, PUT, UPDATE, Deliveries, Event, Watcher
from kvcluster.bench.engine.checker import Tally, check_watchers
from kvcluster.bench.engine.history import AMBIGUOUS, APPLIED, REJECTED, History, Rules, WriteLog
from kvcluster.bench.engine.lists import Acknowledgments, Listed, ListLog, ListTally, check_lists
from kvcluster.bench.recorder import Recorder
from tests.helpers.repetitions import slow_after

KEYS, WRITERS, START = 6, 3, 10
SEEDS = range(40)
SELECTIONS = (range(KEYS), range(KEYS), range(1, 2), range(2, 5), range(0, KEYS, 2))


@dataclass
class Story:
    """What a store has done, and what its writers know of it. `acknowledged` has the revisions that they were told."""

    events: list[Event]
    logs: list[WriteLog]
    acknowledged: set[int]
    foreign: set[int]
    rules: Rules


def generate(random: Random) -> Story:
    """Three writers and another client change six keys. Some writes fail, with or without an effect."""
    is_kubernetes = random.random() < 0.5
    rules = Rules(has_prev_kv=not is_kubernetes and random.random() < 0.7, keeps_stamps=is_kubernetes)
    story = Story([], [WriteLog([], [], [], []) for _ in range(WRITERS)], set(), set(), rules)
    current: dict[int, tuple[int, int]] = {}
    revision = START
    for stamp in range(1000, 1080):
        revision += random.randint(1, 3)
        key = random.randrange(KEYS)
        verb = random.choice((UPDATE, UPDATE, DELETE)) if key in current else CREATE
        fate = random.choices(("acknowledged", "applied", "not applied", "rejected", "foreign"), (12, 1, 1, 1, 1))[0]
        logged = {"acknowledged": revision, "rejected": REJECTED}.get(fate, AMBIGUOUS)
        if fate == "foreign":
            verb = CREATE if verb == CREATE else UPDATE
            stamp = current[key][1] if is_kubernetes and key in current else FOREIGN  # noqa: PLW2901
            story.foreign.add(revision)
        else:
            if is_kubernetes and verb == DELETE and fate == "acknowledged":
                logged = APPLIED
            is_put = not is_kubernetes and verb != DELETE and random.random() < 0.5
            entry = (logged, key, PUT if is_put else verb, stamp)
            for column, value in zip(story.logs[key % WRITERS], entry, strict=True):
                column.append(value)
        if fate in ("not applied", "rejected"):
            continue
        if logged == revision:
            story.acknowledged.add(revision)
        before = current.pop(key, (0, 0))
        if verb != DELETE:
            current[key] = (revision, stamp)
        shown = stamp if verb != DELETE else before[1] if is_kubernetes else FOREIGN
        story.events.append((revision, key, verb, shown, *(before if rules.has_prev_kv else (0, 0)), 0, 0))
    story.rules = replace(rules, newest=revision)
    return story


Step = Event | tuple[str, int]
"""An event, ("progress", revision) or ("gap", revision)."""


def check(story: Story, streams: list[tuple[range, list[Step]]], random: Random) -> tuple[Tally, str | None]:
    """Delivers the streams in a random interleaving and in random batches. Returns the tally and the first violation's kind."""
    deliveries = Deliveries(Recorder(), lambda: 0, keeps_stamps=story.rules.keeps_stamps)
    pending = [(Watcher(number, keys, deliveries), list(steps)) for number, (keys, steps) in enumerate(streams)]
    watchers = [watcher for watcher, _ in pending]
    for watcher in watchers:
        watcher.confirm(START)
    while pending := [(watcher, steps) for watcher, steps in pending if steps]:
        watcher, steps = random.choice(pending)
        if len(steps[0]) == 2:
            kind, revision = steps.pop(0)
            (watcher.progress if kind == "progress" else watcher.skip_to)(revision)
            continue
        events = [steps.pop(0)]
        while steps and len(steps[0]) > 2 and random.random() < 0.6:
            events.append(steps.pop(0))
        watcher.deliver(deliveries.register(events, 0))
    compacted = max((gap + 1 for watcher in watchers for gap in watcher.gaps), default=0)
    history = History(story.logs, deliveries.tape, replace(story.rules, compacted=compacted))
    tally, first = check_watchers(history, watchers, "group")
    return tally, first and first.kind


def select(story: Story, keys: range) -> list[Step]:
    return [event for event in story.events if event[1] in keys]


def violations(tally: Tally) -> dict[str, int]:
    names = ("lost", "undelivered", "duplicates", "out_of_order", "wrong")
    return {name: getattr(tally, name) for name in names if getattr(tally, name)}


def test_an_honest_server_has_no_violation():
    for random in map(Random, SEEDS):
        story = generate(random)
        streams = [(keys, select(story, keys)) for keys in SELECTIONS]
        sent = [event[0] for _, events in streams for event in events]
        for _, steps in streams:
            at = random.randrange(len(steps))
            steps.insert(at + 1, ("progress", steps[at][0]))
            steps.append(("progress", int(story.rules.newest)))
        tally, first = check(story, streams, random)
        assert (violations(tally), first) == ({}, None)
        assert tally.received + tally.foreign == len(sent)
        assert tally.foreign == sum(revision in story.foreign for revision in sent)


@pytest.mark.parametrize("is_alone", [True, False])
def test_an_announced_gap_is_no_loss(is_alone: bool):
    for random in map(Random, SEEDS):
        story = generate(random)
        events = select(story, range(KEYS))
        start, stop = sorted(random.sample(range(len(events)), 2))
        streams = [(range(KEYS), [*events[:start], ("gap", events[stop][0] - 1), *events[stop:]])]
        tally, _ = check(story, streams if is_alone else [*streams, (range(KEYS), events)], random)
        assert (violations(tally), tally.gaps) == ({}, 1)
        assert is_alone or tally.compacted == stop - start


def lie(kind: str, events: list[Event], at: int) -> list[Step]:
    before, event, after = events[:at], events[at], events[at + 1 :]
    revision, key, verb, stamp, *previous = event
    return {
        "drop": [*before, *after],
        "stall": before,
        "repeat": [*before, event, event, *after],
        "repeat at the end": [*events, event],
        "swap": [*before, after[0], event, *after[1:]],
        "early progress": [*before, ("progress", revision), event, *after],
        "other key": [*before, (revision, (key + 1) % KEYS, verb, stamp, *previous), *after],
        "other type": [*before, (revision, key, UPDATE if verb == DELETE else DELETE, stamp, *previous), *after],
        "damaged value": [*before, (revision, key, verb, DAMAGED, *previous), *after],
        "invented": [*events, (10_000, key, UPDATE, FOREIGN, 0, 0, 0, 0)],
        "progress from the future": [*events, ("progress", 10_000)],
    }[kind]


LIES = {
    "drop": "lost",
    "repeat": "duplicates",
    "repeat at the end": "duplicates",
    "swap": "out_of_order",
    "early progress": "out_of_order",
    "other key": "wrong",
    "other type": "wrong",
    "damaged value": "wrong",
    "invented": "wrong",
    "progress from the future": "wrong",
}


@pytest.mark.parametrize("kind", LIES)
def test_a_lie_is_one_violation_of_its_kind(kind: str):
    for random in map(Random, SEEDS[:15]):
        story = generate(random)
        at = random.choice([at for at, event in enumerate(story.events[:-1]) if event[0] in story.acknowledged])
        honest = [(keys, select(story, keys)) for keys in SELECTIONS[: random.choice((0, len(SELECTIONS)))]]
        tally, first = check(story, [(range(KEYS), lie(kind, story.events, at)), *honest], random)
        assert violations(tally) == {LIES[kind]: 1}
        assert first == LIES[kind].removesuffix("s")


def test_missing_events_at_the_end_are_undelivered_and_not_lost():
    for random in map(Random, SEEDS):
        story = generate(random)
        at = max(at for at, event in enumerate(story.events[:-1]) if event[0] in story.acknowledged)
        tally, first = check(story, [(range(KEYS), lie("stall", story.events, at))], random)
        assert set(violations(tally)) == {"undelivered"} and first == "undelivered"


def test_every_change_that_one_watcher_has_received_is_due_for_the_others():
    """Otherwise a failed write that was applied, or a deletion without a revision, could hide a loss."""
    for random in map(Random, SEEDS):
        story = generate(random)
        at = random.choice([at for at, event in enumerate(story.events[:-1]) if event[0] not in story.acknowledged])
        streams = [(range(KEYS), lie("drop", story.events, at)), (range(KEYS), select(story, range(KEYS)))]
        assert violations(check(story, streams, random)[0]) == {"lost": 1}


CREATED, UPDATED = (11, 0, CREATE, 101, 0, 0, 0, 0), (13, 0, UPDATE, 103, 11, 101, 0, 0)
LOG = WriteLog([11, REJECTED, 13], [0, 0, 0], [PUT, PUT, PUT], [101, 102, 103])


@pytest.mark.parametrize(
    "events",
    [
        [CREATED, (13, 0, UPDATE, 101, 11, 101, 0, 0)],  # a stale value
        [CREATED, (13, 0, UPDATE, 103, 0, 0, 0, 0)],  # no prev_kv
        [CREATED, (13, 0, UPDATE, 103, 11, FOREIGN, 0, 0)],  # a prev_kv with another value
        [CREATED, (13, 0, CREATE, 103, 0, 0, 0, 0)],  # a second creation
        [CREATED, (12, 0, UPDATE, 102, 11, 101, 0, 0), UPDATED],  # the event of a rejected write
        [CREATED, (12, "other", UPDATE, 101, 0, 0, 0, 0), UPDATED],  # our value under another key
    ],
)
def test_wrong_contents(events: list[Step]):
    story = Story([], [LOG], set(), set(), Rules(has_prev_kv=True))
    assert violations(check(story, [(range(1), [CREATED, UPDATED])], Random(0))[0]) == {}
    assert violations(check(story, [(range(1), events)], Random(0))[0]) == {"wrong": 1}


@pytest.mark.parametrize("precedes_writers", [True, False])
def test_the_deletion_of_a_preloaded_key_is_due_only_for_a_watcher_that_was_there_first(precedes_writers: bool):
    log = WriteLog([START - 5, APPLIED, 15], [0] * 3, [CREATE, DELETE, CREATE], [101, 102, 103])
    story = Story([], [log], set(), set(), Rules(keeps_stamps=True, precedes_writers=precedes_writers))
    tally, _ = check(story, [(range(1), [(15, 0, CREATE, 103, 0, 0, 0, 0)])], Random(0))
    assert tally.lost == int(precedes_writers)


def test_a_deletion_without_a_revision_is_due_even_if_no_watcher_receives_it():
    log = WriteLog([11, APPLIED, 15, APPLIED], [0] * 4, [CREATE, DELETE] * 2, [101, 102, 103, 104])
    story = Story([], [log], set(), set(), Rules(keeps_stamps=True))
    tally, _ = check(story, [(range(1), [CREATED, (15, 0, CREATE, 103, 0, 0, 0, 0)])], Random(0))
    assert violations(tally)["lost"] == violations(tally)["undelivered"] == 1


def state_at(story: Story, revision: int) -> dict[int, Event]:
    """Returns the last event of each key that exists at a revision."""
    last = {int(event[1]): event for event in story.events if event[0] <= revision}
    return {key: event for key, event in last.items() if event[2] != DELETE}


def check_listed(story: Story, lists: list[tuple[int, dict[int, Event]]], *, has_watched: bool) -> ListTally:
    """Checks lists of all keys, as a worker with watchers does, or one that only reads."""
    log = ListLog()
    for revision, state in lists:
        items = [(key, json.dumps(event).encode()) for key, event in state.items()]
        log.record("reader", range(KEYS), 0, Listed(revision, items, lambda key, item: tuple(json.loads(item))))
    history = History(story.logs, story.events if has_watched else [], story.rules)
    return check_lists([log], history, Acknowledgments([]), story.rules.newest)


@pytest.mark.parametrize("has_watched", [True, False])
@pytest.mark.parametrize("stories", slow_after(1, [8, 40]))
def test_honest_lists_have_no_violation_in_any_order(has_watched: bool, stories: int):
    for random in map(Random, range(stories)):
        story = generate(random)
        revisions = random.sample(range(START, int(story.rules.newest)), 60)
        tally = check_listed(story, [(at, state_at(story, at)) for at in revisions], has_watched=has_watched)
        assert (tally.checked, tally.first_violation) == (60, None)


@pytest.mark.parametrize("max_undecoded_bytes", [0, 10**6])
@pytest.mark.parametrize("stories", slow_after(1, [8, 40]))
def test_a_list_is_wrong_exactly_if_it_has_another_state_than_that_of_its_revision(
    monkeypatch: pytest.MonkeyPatch, max_undecoded_bytes: int, stories: int
):
    """Each list has the state of a nearby revision. Only differences between lists are checked, which must hide nothing."""
    monkeypatch.setattr("kvcluster.bench.engine.lists.MAX_UNDECODED_BYTES", max_undecoded_bytes)
    for random in map(Random, range(stories)):
        story = generate(random)
        # A failed deletion may be applied at any later time, so an absent key would prove nothing.
        for log in story.logs:
            for ticket, (revision, verb) in enumerate(zip(log.revisions, log.verbs, strict=True)):
                if (revision, verb) == (AMBIGUOUS, DELETE):
                    log.revisions[ticket] = REJECTED
        lists, wrong = [], 0
        for revision in range(START, int(story.rules.newest)):
            honest, state = state_at(story, revision), state_at(story, revision - random.choice((0, 0, 1, 5)))
            if state.keys() >= honest.keys():  # a key that is missing may have been deleted by another client
                lists.append((revision, state))
                wrong += state != honest
        assert wrong and check_listed(story, lists, has_watched=True).wrong == wrong


def test_an_absent_key_is_excused_only_if_another_client_may_have_deleted_it():
    log = ListLog()
    log.record("reader", range(1), 0, Listed(12, [], lambda key, item: CREATED))

    def count_wrong(revisions: list[int], keys: list[int], verbs: list[int], gone: Sequence[int] = ()) -> int:
        history = History([WriteLog(revisions, keys, verbs, revisions)], [], Rules())
        return check_lists([log], history, Acknowledgments([]), 20, gone).wrong

    assert count_wrong([11], [0], [CREATE]) == 1
    assert count_wrong([11], [0], [CREATE], gone=[0]) == 0
    assert count_wrong([11, 12], [0, 1], [CREATE, CREATE], gone=[0]) == 1  # no revision is left for the deletion
    assert count_wrong([11, 13], [0, 0], [CREATE, CREATE]) == 0
    assert count_wrong([11, 13], [0, 0], [CREATE, UPDATE], gone=[0]) == 1
