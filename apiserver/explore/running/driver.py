"""Executes one run: it observes the operator and the cluster, and executes the actions that the state machine returns.

Each observation is a `RunSample`. The driver runs in the event loop of its own copy of the cluster.

It decides nothing. See machine.py for the procedure of a run.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, closing, suppress
from typing import NamedTuple

from apiserver.errors import StatusError
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.comparing.end_state import StateRecorder
from apiserver.explore.differences import ObjectName
from apiserver.explore.planning.tracker import PointTracker
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.results import ExplorationError
from apiserver.explore.running.experiment import Experiment, Recording
from apiserver.explore.running.injections import Injection, arm
from apiserver.explore.running.machine import RunMachine
from apiserver.explore.running.messages import (
    Abort,
    Action,
    ArmFault,
    BeginFault,
    Details,
    DiagnosePods,
    End,
    EndFault,
    Inspect,
    PublishInterim,
    RunSample,
    Sleep,
    StartOperator,
    StartScenario,
    TakeStep,
    add_details,
)
from apiserver.explore.running.pods import list_pending_pods
from apiserver.explore.running.scenario import Scenario
from apiserver.explore.running.situation import Conditions
from apiserver.explore.running.verdicts import describe_recording, summarize
from apiserver.testing.operator.durations import MAX_DELAY_S
from apiserver.testing.operator.observer import Observer
from apiserver.testing.operator.supervisor import Command, Supervisor
from apiserver.testing.processes.errors import OperatorStartError
from apiserver.testing.processes.faster_clock import set_cluster_rate
from kvcluster.support.errors import UnusedFaultError
from kvcluster.support.timing.unpatched import monotonic

MAX_DIAGNOSED_PODS = 3
"""How many Pending pods are diagnosed at a checkpoint.

The replicas of a workload are Pending for the same reason, and each diagnosis reads the whole namespace.
"""


class Settings(NamedTuple):
    """The settings that all runs of an exploration share: the operator's command, the patience, tolerances and artifacts."""

    command: Command
    patience_s: float
    tolerances: Tolerances
    artifacts: Artifacts

    def build_machine(self, experiment: Experiment, *, is_alone: bool) -> RunMachine:
        """Returns the state machine for a run. `is_alone` says whether no other operator runs meanwhile."""
        command = self.command
        is_fast = experiment.is_fast and command.clock is not None
        rate = command.rate if is_fast else 1.0
        conditions = Conditions(self.patience_s, self.tolerances, rate, command.deployment is not None, is_alone)
        return RunMachine(experiment._replace(is_fast=is_fast), conditions)


class InterferenceError(ExplorationError):
    """The operator has exited without a fault, perhaps because of another run."""


class SharedPortError(InterferenceError):
    """The operator's webhooks listen on a fixed port of the host, where another run's might respond in their place."""


class RunDriver:
    """Connects the state machine of one run to a cluster and an operator. Other threads may read the attributes.

    Args:
        number: The number of the run, which varies its revisions, generated names and addresses.

    Attributes:
        is_busy: Whether the run needs a CPU. The pool uses it to decide when another run can start.
        is_waiting: Whether the run is waiting for a timer of the operator, or for the end of the patience.
        interim: While the operator is late, the recording that the run would have if it failed now; otherwise None.
    """

    def __init__(self, machine: RunMachine, settings: Settings, cluster: ClusterCopy, number: int) -> None:
        self.is_busy = True
        self.is_waiting = False
        self.interim: Recording | None = None
        self._machine = machine
        self._experiment = machine.situation.experiment
        self._settings = settings
        self._cluster = cluster
        self._number = number
        self._injections: list[Injection] = []
        self._diagnoses: dict[int, dict[ObjectName, str]] = {}

    async def execute(self) -> Recording:
        """Executes the run in the event loop of its cluster.

        Raises:
            InterferenceError: Another run may have disturbed the operator, so this run must be repeated.
            ExplorationError: The operator cannot run at all.
        """
        async with AsyncExitStack() as resources:
            await self._open(resources)
            try:
                last_action = await self._drive()
            except OperatorStartError as error:
                raise ExplorationError(str(error)) from None
            except asyncio.CancelledError:
                recording = self._machine.cut_off(self._recorder.read_recorded())
                self._save_artifacts(add_details(recording, self._read_details()), is_cancelled=True)
                raise
            recording = add_details(last_action.recording, self._read_details())
            self._save_artifacts(recording)
            if isinstance(last_action, End):
                return recording

            message = describe_recording(recording.error, recording)
            if self._operator.pod.credentials_hint and not self._operator.own_requests:
                message += f"\n\n{self._operator.pod.credentials_hint}"
            if last_action.may_be_due_to_pod and self._operator.pod.limitations:
                message += f"\n\n{self._operator.pod.limitations}"
            raise InterferenceError(message) if last_action.may_be_interference else ExplorationError(message)

    async def _open(self, resources: AsyncExitStack) -> None:
        backend, command = self._cluster.backend, self._settings.command
        if not self._experiment.is_fast:
            command = command._replace(clock=None)
        self._began_s = monotonic()
        await self._cluster.reset(self._number)
        set_cluster_rate(backend, command.rate)
        self._faults = backend.fault_injector.faults
        self._recorder = await resources.enter_async_context(StateRecorder(backend, self._settings.tolerances))
        self._operator = await resources.enter_async_context(Supervisor(backend, command))
        self._observer = resources.enter_context(closing(Observer(backend, self._operator)))
        self._tracker = resources.enter_context(PointTracker(backend.fault_injector, self._operator.processes))
        if self._experiment.is_reference:
            self._tracker.record()
        self._scenario = resources.enter_context(
            closing(Scenario(self._cluster, self._operator, self._machine.situation))
        )
        # A run need not reach its fault, and that fault may keep the operator from reaching those of the scenario.
        self._faults.rules.ledger.are_optional = not self._experiment.is_reference
        resources.callback(self._faults.rules.ledger.waive)

    async def _drive(self) -> End | Abort:
        actions = self._machine.start()
        while True:
            *orders, last_action = actions
            for action in orders:
                await self._execute(action)
            if isinstance(last_action, End | Abort):
                return last_action
            assert isinstance(last_action, Sleep)
            self.is_busy, self.is_waiting = last_action.is_busy, last_action.is_waiting
            await self._scenario.wait_for_pause(last_action.interval_s)
            await self._operator.restart_if_exited()
            if self._operator.pod.blocking_webhook:
                raise ExplorationError(self._operator.pod.blocking_webhook)
            actions = self._machine.on_sample(await self._take_sample(last_action.interval_s))

    async def _take_sample(self, interval_s: float) -> RunSample:
        # The order matters. The state includes the writes of all steps that have ended; if it lacks a later write, the
        # operator is not idle. And no request can hit a fault unnoticed, since nothing waits after the observer.
        scenario = self._scenario.read_status()
        if scenario.is_paused or scenario.has_ended:
            await self._recorder.catch_up()
        client = await self._observer.sample(interval_s + MAX_DELAY_S)
        unused_fault = ""
        if scenario.has_ended and (rule := next(iter(self._faults.rules.ledger.unchecked), None)):
            unused_fault = f"{UnusedFaultError.__name__}: {rule.explain().splitlines()[0]}"
        triggered = frozenset(position for position, injection in enumerate(self._injections) if injection.is_triggered)
        state = self._recorder.read_recorded()
        return RunSample(client, state, scenario, triggered, self._operator.pod.webhook_problem, unused_fault)

    async def _execute(self, action: Action) -> None:
        match action:
            case StartOperator():
                await self._operator.start()
                if self._operator.pod.needs_host_port and not self._machine.situation.conditions.is_alone:
                    raise SharedPortError("the webhooks need a port of the host")
            case StartScenario():
                self._scenario.start(self._experiment.scenario)
            case TakeStep(number):
                self._tracker.step = number
                self._recorder.mark_step()
                self._scenario.resume()
            case ArmFault(trial):
                if self._injections:
                    self._injections[-1].disarm()
                self._injections.append(arm(trial, self._faults, self._operator, self._tracker))
            case BeginFault(position):
                await self._injections[position].begin()
            case EndFault(position):
                await self._injections[position].end()
            case PublishInterim(recording):
                self.interim = None if recording is None else add_details(recording, self._read_details())
            case DiagnosePods(position):
                self._diagnoses[position] = await self._diagnose_pending_pods()
            case Inspect():
                assert self._experiment.inspect is not None
                await self._experiment.inspect(self._cluster.backend.client(user_agent="test/kvcluster"))
            case _:
                raise AssertionError(f"{type(action).__name__} must be the last action")

    async def _diagnose_pending_pods(self) -> dict[ObjectName, str]:
        """Returns what `apiserver why` says about the first Pending pods of the last sample."""
        state = self._machine.situation.sample.state
        diagnoses = {}
        for name in list_pending_pods(state)[:MAX_DIAGNOSED_PODS]:
            with suppress(StatusError):  # the operator has just deleted the pod
                diagnosis = await self._cluster.backend.objects.why(f"pod/{name.name}", namespace=name.namespace)
                diagnoses[name] = state.redact(diagnosis)
        return diagnoses

    def _read_details(self) -> Details:
        return Details(
            log=self._operator.read_whole_log(),
            hits=[injection.find_hit() for injection in self._injections],
            misses=[injection.find_miss() for injection in self._injections],
            observations=self._tracker.observations,
            diagnoses=self._diagnoses,
            exception=self._scenario.error,
            has_exec_handlers=self._cluster.has_exec_handlers,
            assumptions=self._cluster.backend.reports.read_assumptions(),
            duration_s=monotonic() - self._began_s,
            has_own_network=self._operator.pod.has_own_network,
        )

    def _save_artifacts(self, recording: Recording, *, is_cancelled: bool = False) -> None:
        """Saves the files of the run once for each of its faults or checks, so that the directory of an id has all runs
        of that id.
        """
        artifacts = self._settings.artifacts
        if not artifacts.is_enabled:
            return
        states = {f"step-{checkpoint.number}": checkpoint.state for checkpoint in recording.checkpoints[:-1]}
        states["end"] = recording.last.state
        trials = recording.experiment.trials[: len(recording.trials)]
        for run in [summarize(recording, trial.planned) for trial in trials] or [summarize(recording)]:
            saved = run._replace(verdict="not checked", remark="the run was cancelled") if is_cancelled else run
            artifacts.save(saved, recording.experiment.role, recording.log, states)
