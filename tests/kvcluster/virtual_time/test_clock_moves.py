"""The table of a virtual clock's moves. Both clocks stand at 100 in each row."""

from __future__ import annotations

from math import inf
from typing import Any

import pytest

from kvcluster.virtual_time.moves import (
    Cause,
    Hold,
    Move,
    Rest,
    Situation,
    Skip,
    Standstill,
    Stay,
    Wait,
    choose_move,
    classify_rest,
)
from kvcluster.virtual_time.progress import MAX_CREDIT, Progress

WEBHOOK = Hold("webhook", until_real_s=104)
FOR_WEBHOOK = Wait(Cause.CALLS, 104)
PROCESS = Hold("a process that stops", until_real_s=inf, allows_steps=True)
WAITING = PROCESS._replace(is_waiting=True)
FOR_PROCESS = Wait(Cause.CALLS, inf)
FOR_CLIENTS = Wait(Cause.REACTIONS, 100.25)
BRIEF = Skip(100.5, is_brief=True)


def row(name: str, mode: str, expected: Move | Rest, **facts: Any) -> Any:
    return pytest.param(Situation(mode, now_s=100, real_s=100, **facts), expected, id=name)


EXACT = [
    row("a brief step passes by itself", "manual", BRIEF, brief_s=100.5),
    row("a near deadline does not", "manual", Stay.SETTLED, deadline_s=100.001),
    row("nor does a heartbeat", "manual", Stay.SETTLED, routine_s=100.5),
    row("a deadline on the way fires", "manual", Skip(100.2), brief_s=100.5, deadline_s=100.2),
    row("unless the step is a latency", "manual", Stay.END_LAG, brief_s=100.5, deadline_s=100.2, is_step_lag=True),
    row(
        "a realistic step waits for clients",
        "manual",
        FOR_CLIENTS,
        brief_s=100.5,
        reaction_real_s=100.25,
        do_reactions_take_time=True,
    ),
    row("a parked brief step waits", "manual", Stay.SETTLED, brief_s=100.5, is_parked=True),
    row("only a manual clock parks", "auto", BRIEF, brief_s=100.5, is_parked=True),
    row("an advance stops before a brief step", "manual", Skip(100.3), target_s=100.3, brief_s=100.5),
    row("and arrives there", "manual", Stay.ARRIVED, target_s=100, brief_s=100.2, deadline_s=100.001),
    row("auto skips to a deadline", "auto", Skip(700), deadline_s=700),
    row("but not to a heartbeat", "auto", Stay.SETTLED, routine_s=110),
    row("nor while a state waits for its observer", "auto", Stay.SETTLED, deadline_s=700, awaits_observer=True),
    row("which leaves the brief steps", "auto", BRIEF, brief_s=100.5, awaits_observer=True),
    row("a real clock skips nothing", "real", Stay.RESTING, brief_s=100.5),
    row("and settles without work", "real", Stay.SETTLED, routine_s=110),
]
DUE = [
    row("a busy loop comes first", "manual", Stay.BUSY, target_s=160, is_idle=False),
    row("the first timer is next", "real", Skip(130), target_s=160, deadline_s=130),
    row("a due timer runs before the arrival", "manual", Stay.RUN_DUE, target_s=100, routine_s=100),
    row("also beyond a rounding error", "manual", Skip(100.000001, True), target_s=100, deadline_s=100.000001),
    row("also after a brief step", "manual", Skip(100.000001, True), reached_s=100, deadline_s=100.000001),
    row("rounding errors do not add up", "manual", Stay.SETTLED, reached_s=99.999998, deadline_s=100.000001),
    row("a call delays the arrival", "manual", FOR_WEBHOOK, target_s=100, holds=[WEBHOOK]),
]
ENDS = [
    row("without progress", "manual", Stay.STALLED, target_s=160, standstill=Standstill(30, 30, 30)),
    row("also in a loop without I/O", "real", Stay.STALLED, target_s=160, is_idle=False, standstill=Standstill(30, 30)),
    row("large work goes on", "manual", FOR_WEBHOOK, target_s=160, holds=[WEBHOOK], standstill=Standstill(30, 29, 299)),
    row("but not forever", "manual", Stay.STALLED, target_s=160, holds=[WEBHOOK], standstill=Standstill(30, 0, 300)),
]
NOT_OUTRUN = [
    row("a call holds a deadline", "auto", FOR_WEBHOOK, deadline_s=700, holds=[WEBHOOK]),
    row("and a brief step", "manual", FOR_WEBHOOK, brief_s=100.5, holds=[WEBHOOK]),
    row("and settle", "real", FOR_WEBHOOK, holds=[WEBHOOK]),
    row("unless a request needs that step", "manual", BRIEF, brief_s=100.5, holds=[WEBHOOK], is_step_awaited=True),
    row("which frees no deadline", "auto", FOR_WEBHOOK, deadline_s=100.5, holds=[WEBHOOK], is_step_awaited=True),
    row("a call that is too long", "auto", Skip(700), deadline_s=700, holds=[WEBHOOK._replace(until_real_s=100)]),
    row("a slow callee", "auto", Skip(700), deadline_s=700, holds=[WEBHOOK._replace(is_slow=True)]),
    row("a poll", "auto", Skip(700), deadline_s=700, holds=[WEBHOOK._replace(is_poll=True)]),
    row("a busy client", "auto", Skip(700), deadline_s=700, holds=[WEBHOOK._replace(client_until_real_s=99)]),
    row("one holder suffices", "auto", FOR_WEBHOOK, deadline_s=700, holds=[WEBHOOK._replace(is_poll=True), WEBHOOK]),
    row("a reaction holds the nearest deadline", "auto", FOR_CLIENTS, deadline_s=100.1, reaction_real_s=100.25),
    row("and a short advance", "manual", FOR_CLIENTS, target_s=101, reaction_real_s=100.25),
    row("and a deadline on the way", "manual", FOR_CLIENTS, brief_s=100.5, deadline_s=100.5, reaction_real_s=100.25),
    row("but no brief step", "manual", BRIEF, target_s=700, brief_s=100.5, reaction_real_s=100.25),
    row("a reaction ends", "auto", Skip(700), deadline_s=700, reaction_real_s=100),
    row("auto waits for quiet sockets", "auto", Wait(Cause.SOCKETS), deadline_s=700, are_sockets_quiet=False),
    row("but not before a near deadline", "auto", Skip(101), deadline_s=101, are_sockets_quiet=False),
    row("nor in an advance", "auto", Skip(700), target_s=700, are_sockets_quiet=False),
]
SETTLING = [
    row("settle waits for a reaction", "manual", FOR_CLIENTS, is_settling=True, reaction_real_s=100.25),
    row("also with auto", "auto", FOR_CLIENTS, is_settling=True, reaction_real_s=100.25),
    row("and with a real clock", "real", FOR_CLIENTS, is_settling=True, reaction_real_s=100.25),
    row("and beside a far deadline", "manual", FOR_CLIENTS, is_settling=True, deadline_s=700, reaction_real_s=100.25),
    row("until the reaction ends", "manual", Stay.SETTLED, is_settling=True, reaction_real_s=100),
    row("without a change it does not wait", "manual", Stay.SETTLED, is_settling=True),
    row("brief steps come first", "manual", BRIEF, is_settling=True, brief_s=100.5, reaction_real_s=100.25),
    row("and so does real work", "real", Stay.RESTING, is_settling=True, deadline_s=700, reaction_real_s=100.25),
    row("work beyond the horizon does not count", "real", Stay.SETTLED, deadline_s=115, horizon_s=102),
    row("work before it does", "real", Stay.RESTING, brief_s=101, deadline_s=115, horizon_s=102),
    row("a settle may ignore deadlines", "real", Stay.SETTLED, deadline_s=100.5, awaits_deadlines=False),
    row("but no brief step", "real", Stay.RESTING, brief_s=100.5, awaits_deadlines=False),
    row("a clock in the past skips to a step", "real", BRIEF, brief_s=100.5, horizon_s=102, catch_up_s=102),
    row("and to a deadline", "real", Skip(101.5), deadline_s=101.5, catch_up_s=102, are_sockets_quiet=False),
    row("but not beyond the present", "real", Skip(101), deadline_s=101.5, horizon_s=102, catch_up_s=101),
    row("in the present, it waits", "real", Stay.RESTING, deadline_s=101.5, horizon_s=102, catch_up_s=100),
    row("catching up outruns no call", "real", FOR_WEBHOOK, deadline_s=101.5, catch_up_s=102, holds=[WEBHOOK]),
    row("without settle, nothing waits", "manual", Stay.SETTLED, reaction_real_s=100.25),
]
PROCESS_CHANGES = [
    row("a change of a process holds a deadline", "auto", FOR_PROCESS, deadline_s=700, holds=[PROCESS]),
    row("and an advance", "manual", FOR_PROCESS, target_s=1000, holds=[PROCESS]),
    row("and its arrival", "manual", FOR_PROCESS, target_s=100, holds=[PROCESS]),
    row("and the settling", "real", FOR_PROCESS, holds=[PROCESS]),
    row("but not the steps of its next pod", "manual", BRIEF, target_s=1000, brief_s=100.5, holds=[PROCESS]),
    row("unless a deadline comes first", "auto", FOR_PROCESS, brief_s=100.5, deadline_s=100.2, holds=[PROCESS]),
    row("or a call runs too", "manual", FOR_WEBHOOK, brief_s=100.5, holds=[PROCESS, WEBHOOK]),
    row("a waiting process lets an advance creep", "manual", Skip(100.05), target_s=1000, holds=[WAITING]),
    row("at real speed", "manual", Wait(Cause.CALLS, 100.05), target_s=1000, moved_real_s=100, holds=[WAITING]),
    row("and arrive", "manual", Stay.ARRIVED, target_s=100, holds=[WAITING]),
    row("and a step pass a deadline", "manual", Skip(100.05), brief_s=100.5, deadline_s=100.2, holds=[WAITING]),
    row("but no deadline passes by itself", "manual", FOR_PROCESS, deadline_s=100.01, holds=[WAITING]),
    row("and none is skipped", "auto", FOR_PROCESS, deadline_s=700, holds=[WAITING]),
    row("a clock that passes needs no help", "auto", Wait(Cause.CALLS, 103), target_s=103, holds=[WAITING]),
    row("a busy process still holds it", "manual", FOR_PROCESS, target_s=1000, holds=[WAITING, PROCESS]),
]
RESTS = [
    row("a settled loop is at rest", "manual", Rest.FULL),
    row("also before a deadline", "manual", Rest.FULL, deadline_s=700),
    row("and with a parked brief step", "manual", Rest.FULL, brief_s=100.5, is_parked=True),
    row("and while only real time brings work", "real", Rest.FULL, brief_s=100.5),
    row("a brief step comes first", "manual", Rest.NONE, brief_s=100.5),
    row("and so does a due timer", "manual", Rest.NONE, routine_s=100),
    row("and an automatic jump", "auto", Rest.NONE, deadline_s=700),
    row("a webhook may bring more work", "manual", Rest.PARTIAL, holds=[WEBHOOK]),
    row("also during a settle", "manual", Rest.PARTIAL, holds=[WEBHOOK], is_settling=True),
    row("and on a real clock", "real", Rest.PARTIAL, holds=[WEBHOOK]),
    row("but there no process counts", "real", Rest.FULL, holds=[WEBHOOK._replace(allows_steps=True)]),
    row("nor a client's webhook", "real", Rest.FULL, holds=[WEBHOOK._replace(client_until_real_s=105)]),
    row("nor a client's reaction", "auto", Rest.FULL, deadline_s=700, reaction_real_s=100.25),
    row("nor a busy socket", "auto", Rest.FULL, deadline_s=700, are_sockets_quiet=False),
    row("a settle waits for clients alone", "manual", Rest.FULL, is_settling=True, reaction_real_s=100.25),
    row("an advance rests before each jump", "manual", Rest.FULL, target_s=160),
    row("and before a due timer", "manual", Rest.FULL, target_s=160, deadline_s=100),
    row("and while it waits for a webhook", "manual", Rest.FULL, target_s=160, holds=[WEBHOOK]),
]


@pytest.mark.parametrize(("situation", "rest"), RESTS)
def test_when_an_idle_loop_is_at_rest(situation: Situation, rest: Rest):
    assert classify_rest(situation, choose_move(situation)) is rest


@pytest.mark.parametrize(("situation", "move"), [*EXACT, *DUE, *ENDS, *NOT_OUTRUN, *SETTLING, *PROCESS_CHANGES])
def test_the_next_move(situation: Situation, move: Move):
    chosen = choose_move(situation)
    assert (type(chosen), chosen) == (type(move), move)


@pytest.mark.parametrize(
    ("writes", "steps"),
    [
        pytest.param([(b"%d" % number, "create") for number in range(50)], 50, id="many objects"),
        pytest.param([(b"%d" % number, "delete") for number in range(50)], 50, id="the deletion of old objects"),
        pytest.param([(b"a", "update")] * 50, MAX_CREDIT, id="one object"),
        pytest.param([(b"a", "create"), (b"a", "update"), (b"a", "delete")] * 50, 2, id="a pod that is replaced"),
        pytest.param([(b"%d" % n, kind) for n in range(50) for kind in ("create", "delete")], 1, id="with new names"),
    ],
)
def test_which_writes_are_progress(writes: list[tuple[bytes, Any]], steps: int):
    progress = Progress()
    for revision, (key, kind) in enumerate(writes):
        progress.on_write(key, kind, revision)
    assert progress.steps == steps


def test_a_clock_that_creeps_makes_progress_only_with_each_whole_second():
    progress = Progress()
    for _ in range(2500):
        progress.on_skip(0.001, is_step_pending=True)
    assert progress.steps == progress.gains == 2


@pytest.mark.parametrize(
    ("objects", "has_calls", "has_pauses", "gains"),
    [
        pytest.param(1, True, False, 0, id="a controller that rewrites its object"),
        pytest.param(3, True, False, 0, id="a loop through three objects"),
        pytest.param(100, True, False, 10, id="many objects that take turns"),
        pytest.param(1, True, True, 10, id="a controller that ticks"),
        pytest.param(1, False, False, 10, id="the cluster's own work"),
    ],
)
def test_which_seconds_of_brief_steps_are_gained(objects: int, has_calls: bool, has_pauses: bool, gains: int):
    progress = Progress()
    for step in range(160):
        if has_calls:
            progress.on_call("controller")
        for _ in range(10):  # writes at the same time are one round
            progress.on_write(b"%d" % (step % objects), "update", step)
        progress.on_skip(1 / 16, is_step_pending=not (has_pauses and step % 2))
    assert progress.gains == gains


@pytest.mark.parametrize(("takes_time", "rest"), [(False, Rest.FULL), (True, Rest.PARTIAL)])
def test_a_call_waits_for_a_reaction_that_would_move_a_manual_clock(takes_time: bool, rest: Rest):
    situation = Situation("manual", now_s=100, real_s=100, reaction_real_s=100.25, do_reactions_take_time=takes_time)
    assert classify_rest(situation, choose_move(situation)) is rest
