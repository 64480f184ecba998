"""Operators: the operators that run against a fake cluster. They stop with it, and a restore restarts them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from apiserver.errors import ORDINARY_ERRORS
from apiserver.testing.local_backend.pod_storage import PodStorage
from kvcluster.support.concurrency.tasks import finish_all

if TYPE_CHECKING:
    from apiserver.testing.pod_network.attempts import Attempts


class AttachedReplica(Protocol):
    """A block that follows the pods of a Deployment. `Replica` (operator/replica.py) implements it."""

    @property
    def deployment_name(self) -> str:
        """The Deployment, as "NAMESPACE/NAME"."""


class AttachedOperator(Protocol):
    """What a cluster needs of an operator that runs against it.

    `OperatorRunner` (operator/runner.py) implements it, and so does the `Launcher` of the pod rule `run`.
    """

    @property
    def is_running(self) -> bool:
        """Whether the test still wants the operator to run, so that a restore must start it again."""

    @property
    def sends_requests(self) -> bool:
        """Whether it is a mistake if the cluster gets no request at all."""

    async def open(self) -> None:
        """Starts the operator's process on the present control plane."""

    async def close(self) -> None:
        """Kills the operator's process. This method is idempotent."""

    async def check_exit(self, *, is_once: bool = False) -> None:
        """Raises AssertionError if the operator has exited; with `is_once`, only if no call has raised it yet."""

    async def check_policies(self) -> None:
        """Raises AssertionError if NetworkPolicies deny the operator's pod the API server."""

    def find_last_error(self) -> str:
        """Returns the last line of the operator's log that reports an error; "" if there is none. It is not redacted."""

    async def describe(self) -> str:
        """Returns the operator's section of a failure report."""


class Operators:
    """The operators of a cluster.

    Attributes:
        attached: The operators that have run since the start or the last restore.
        replicas: The blocks that follow the pods of a Deployment now. Those of one Deployment share the calls of its Services.
        probed_deployments: The Deployments, as "NAMESPACE/NAME", of which a process has accepted the connection of a probe.
        storage: The files in the volumes of their processes.
        network: The `PodNetwork` between their processes, while any of them uses it.
        attempts: The failed connections in that network since the start or the last restore; None if there was no network.
    """

    def __init__(self) -> None:
        self.attached: list[AttachedOperator] = []
        self.replicas: list[AttachedReplica] = []
        self.probed_deployments: set[str] = set()
        self.storage = PodStorage()
        self.network: object = None
        self.attempts: Attempts | None = None
        self._unreported_exit: AssertionError | None = None

    def attach(self, operator: AttachedOperator) -> None:
        """Adds an operator that is starting. Idempotent."""
        if operator not in self.attached:
            self.attached.append(operator)

    async def check_policies(self) -> None:
        """Raises AssertionError if NetworkPolicies deny the pod of a running operator the API server."""
        for operator in self.attached:
            if operator.is_running:
                await operator.check_policies()

    async def record_unreported_exit(self) -> None:
        """Looks for an exit that no call has raised, among the operators that nobody has closed. A stop does that first.

        The stop itself does not raise that error, which would replace the error of a failed `with` block.
        """
        try:
            for operator in self.attached:
                if operator.is_running:
                    await operator.check_exit(is_once=True)
        except AssertionError as error:
            self._unreported_exit = error

    def raise_unreported_exit(self) -> None:
        """Raises the AssertionError that `record_unreported_exit` has found, if there is one."""
        error, self._unreported_exit = self._unreported_exit, None
        if error is not None:
            raise error

    async def close(self) -> None:
        """Kills the processes of all operators, and removes the files of their volumes."""
        try:
            await finish_all(*(operator.close() for operator in self.attached), expected=ORDINARY_ERRORS)
        finally:
            self.storage.close()

    async def close_for_restore(self) -> None:
        """Kills the processes, and keeps only the operators that must start again. Raises AssertionError if one has exited."""
        for operator in self.attached:
            await operator.check_exit(is_once=True)
        await self.close()
        self.probed_deployments.clear()
        self.attempts = None
        self.attached[:] = [operator for operator in self.attached if operator.is_running]
