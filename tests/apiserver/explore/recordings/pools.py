"""Records the runs of an exploration, and replays them.

A replay is a real call of `kube.explore` in which only the driver is replaced. So it plans the faults, decides each run from
its samples, compares the states, confirms the failures and writes the report, but starts no process and never waits.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from typing import Any, NoReturn

import pytest

from apiserver.explore import hook
from apiserver.explore.properties import accepted_changes
from apiserver.explore.properties.changes import Change, find_rejection
from apiserver.explore.running import pool, scheduler
from apiserver.explore.running.driver import RunDriver
from apiserver.explore.running.experiment import Experiment, Recording
from apiserver.explore.running.machine import RunMachine
from apiserver.explore.running.messages import (
    Abort,
    Action,
    ArmFault,
    End,
    Inspect,
    PublishInterim,
    RunSample,
    Sleep,
    add_details,
)
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from tests.apiserver.explore.recordings.encoding import RecordedExploration, RecordedRun
from tests.helpers.waiting import WAIT_S


def reject_recording(problem: str) -> NoReturn:
    raise AssertionError(f"{problem}\nIf that is intended, record again: make explore-recordings")


def _describe_experiment(experiment: Experiment) -> str:
    words = [experiment.role]
    for trial in experiment.trials:
        words.append(trial.planned.id + (" spanning" if trial.spans_until else ""))
    if not experiment.is_patient:
        words.append("impatient")
    if experiment.last_checkpoint is not None:
        words.append(f"until checkpoint {experiment.last_checkpoint}")
    for expectation in (*experiment.expectations, experiment.afterward):
        if expectation is not None and expectation.hold_s:
            words.append(f"holding for {expectation.hold_s:g} s")
    if isinstance(experiment.scenario, partial):  # it has the calls of its steps
        calls = json.dumps(experiment.scenario.args, sort_keys=True, default=lambda predicate: predicate.__name__)
        words.append(f"steps {hashlib.sha256(calls.encode()).hexdigest()[:8]}")
    return ", ".join(words)


def _describe_actions(actions: Iterable[Action], samples: int) -> Iterator[str]:
    for action in actions:
        match action:
            case Sleep():
                continue
            case ArmFault(trial):
                description = f"ArmFault({trial.planned.id})"
            case End(recording) | Abort(recording):
                description = f"{type(action).__name__}({recording.ending.name})"
            case PublishInterim(interim):
                description = f"PublishInterim({interim and interim.ending.name})"
            case _:
                description = repr(action)
        yield f"after sample {samples}: {description}"


def _describe_change(sample: Any, change: Change) -> str:
    return f"{sample['metadata']['name']} {json.dumps(change.patch, sort_keys=True)}"


class _OrderedPool(pool.ClusterPool):
    """The next cases start when all others are decided. Otherwise timing would decide which cases share a run."""

    @property
    def has_capacity(self) -> bool:
        return len(asyncio.all_tasks()) == 1


@contextmanager
def recording_runs(recorded: RecordedExploration) -> Iterator[None]:
    """An exploration in this block has a real operator, and adds its runs to `recorded`."""

    class RecordingDriver(RunDriver):
        def __init__(self, machine: RunMachine, *arguments: Any) -> None:
            super().__init__(machine, *arguments)
            self._position = len(recorded.runs)
            self._run = RecordedRun(_describe_experiment(self._experiment), [], [], None)
            self._threads: dict[str, str] = {}
            recorded.runs.append(self._run)
            start, on_sample = machine.start, machine.on_sample
            machine.start = lambda: self._note(start())
            machine.on_sample = lambda sample: self._note(on_sample(self._coarsen(sample)))

        def _note(self, actions: list[Action]) -> list[Action]:
            self._run.actions.extend(_describe_actions(actions, len(self._run.samples)))
            return actions

        def _coarsen(self, sample: RunSample) -> RunSample:
            """Drops digits that would not compress. The live run goes by the result too, so that its replay is exact."""
            client = sample.client
            waits_s = {}
            for thread, wait_s in client.cpu_waits_s.items():
                if round(wait_s, 3):
                    waits_s[self._threads.setdefault(thread, str(len(self._threads)))] = round(wait_s, 3)
            time_s = round(client.time_s * 1000) / 1000
            elapsed_s = time_s - (self._run.samples[-1].client.time_s if self._run.samples else 0.0)
            client = client._replace(
                time_s=time_s,
                interval_s=round(client.interval_s, 3),
                cluster_cpu_s=round(client.cluster_cpu_s, 3) if elapsed_s > client.interval_s else 0.0,
                requests=[each for each in client.requests if client.is_own(each) or each.method != "GET"],
                silent_s=round(client.silent_s, 3) if client.silent_s < elapsed_s else inf,
                cpu_waits_s=waits_s,
                timer_s=round(client.timer_s, 0),
            )
            self._run.samples.append(sample._replace(client=client))
            return self._run.samples[-1]

        def _save_artifacts(self, recording: Recording, *, is_cancelled: bool = False) -> None:
            if not is_cancelled:
                recorded.runs[self._position] = self._run._replace(details=self._read_details())

    async def find_and_keep_rejection(client: Any, resource: str, sample: Any, change: Change) -> str | None:
        rejection = await find_rejection(client, resource, sample, change)
        recorded.rejections[_describe_change(sample, change)] = rejection
        return rejection

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(hook, "ClusterPool", _OrderedPool)
        monkeypatch.setattr(pool, "RunDriver", RecordingDriver)
        monkeypatch.setattr(accepted_changes, "find_rejection", find_and_keep_rejection)
        yield


@contextmanager
def replaying_runs(recorded: RecordedExploration) -> Iterator[None]:
    """An exploration in this block gets recorded runs. Raises AssertionError if it does anything else than was recorded."""
    remaining = list(recorded.runs)

    class ReplayingPool(_OrderedPool):
        async def _run_once(self, experiment: Experiment, on_interim: pool.OnInterim | None) -> Recording:
            description = _describe_experiment(experiment)
            position = next((index for index, run in enumerate(remaining) if run.experiment == description), None)
            if position is None:
                reject_recording(f"The recording lacks this run: {description}")
            run = remaining.pop(position)
            if run.details is None:
                await asyncio.sleep(WAIT_S)  # the end of the exploration cancels this
                reject_recording(
                    f"The exploration waits for a run that it has cancelled in the recording: {description}"
                )

            for action in replay_run(self.settings.build_machine(experiment, is_alone=False), run):
                match action:
                    case PublishInterim(interim) if on_interim is not None:
                        on_interim(interim and add_details(interim, run.details))
                    case Inspect():
                        await experiment.inspect(None)
                    case End(recording):
                        return add_details(recording, run.details)
            raise AssertionError("a run that aborts cannot be replayed")

    async def find_recorded_rejection(client: Any, resource: str, sample: Any, change: Change) -> str | None:
        description = _describe_change(sample, change)
        if description not in recorded.rejections:
            reject_recording(f"The recording lacks this dry run: {description}")
        return recorded.rejections[description]

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(hook, "ClusterPool", ReplayingPool)
        monkeypatch.setattr(scheduler, "POLL_S", 0)
        monkeypatch.setattr(accepted_changes, "find_rejection", find_recorded_rejection)
        yield
    for run in remaining:
        if run.details is not None:
            reject_recording(f"The exploration has left out this run: {run.experiment}")


def replay_run(machine: RunMachine, run: RecordedRun) -> list[Action]:
    """Returns the actions of a state machine for recorded samples. Raises AssertionError unless they are the recorded ones."""
    actions = machine.start()
    descriptions = list(_describe_actions(actions, 0))
    for number, sample in enumerate(run.samples, 1):
        with using_features(find_features(DEFAULT_VERSION)):  # as in the event loop of a cluster
            new_actions = machine.on_sample(sample)
        actions += new_actions
        descriptions += _describe_actions(new_actions, number)
        if not isinstance(new_actions[-1], Sleep):
            break
    for chosen, expected in zip([*descriptions, "nothing"], [*run.actions, "nothing"], strict=False):
        if chosen != expected:
            reject_recording(
                f"The state machine chooses another action in: {run.experiment}\n  now {chosen}\n  recorded {expected}"
            )
    return actions
