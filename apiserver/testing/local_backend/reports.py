"""Reports: what a fake cluster has recorded for the warnings and the failure report of a test."""

from __future__ import annotations

from typing import TYPE_CHECKING

from apiserver.nodes.reports.assumptions import Assumptions
from apiserver.objects import api
from apiserver.objects.semantics.ordinals import ENDLESS_ROLLOUT
from apiserver.objects.semantics.volumes import MISSING_DATA_SOURCE
from apiserver.testing.local_backend.planes import Planes

if TYPE_CHECKING:
    from apiserver.diagnosis.history import History


class Reports:
    """Reads the records of the current control plane, and remembers which assumptions a test has been warned of."""

    def __init__(self, planes: Planes) -> None:
        self._planes = planes
        self._doubts: dict[str, str] = {}  # by the UID of the object; "" once it was taken
        self._taken_assumptions = Assumptions()  # the part of the record that `take_new_assumptions` leaves out
        self._restored_away = Assumptions()  # what it has yet to return from the records of earlier control planes

    @property
    def limitations(self) -> str:
        """The features that real nodes lack on this host, such as Services; "" if none. Valid after `wait_ready`."""
        plane = self._planes.latest
        if plane is None or plane.builtin.real_nodes is None:
            return ""
        return plane.builtin.real_nodes.limitations

    def read_assumptions(self) -> Assumptions:
        """Returns what the nodes have assumed about containers, including those of deleted pods."""
        return self._planes.current.builtin.assumptions.read()

    def list_awaited_services(self, pod: api.Pod) -> list[str]:
        """Returns the "namespace/name" of each Service that has no address, and that a simulated pod waits for."""
        fleet = self._planes.current.builtin.fleet
        return [] if fleet is None else fleet.list_awaited_services(pod)

    def take_new_assumptions(self) -> Assumptions:
        """Returns what was assumed since the last call, even if a restore has removed it from the record since."""
        if self._planes.latest is None:
            return Assumptions()
        current = self.read_assumptions()
        new = self._restored_away.merge(current.since(self._taken_assumptions))
        self._taken_assumptions, self._restored_away = current, Assumptions()
        return new

    def note_restore(self, restored: Assumptions) -> None:
        """Keeps the new assumptions of a control plane that is about to be replaced. Its successor starts with `restored`."""
        self._restored_away = self.take_new_assumptions()
        self._taken_assumptions = restored

    def describe_seen_states(self) -> str:
        """Returns the lines of a report that say which states of pods the client has seen; "" without such a record."""
        gate = self._planes.current.builtin.gate
        return "" if gate is None else gate.describe()

    def take_observer_warning(self) -> str:
        """Returns a warning, once, if the observer of `delays="observed"` seems to have the wrong name; otherwise ""."""
        plane = self._planes.latest
        if plane is None or plane.builtin.gate is None:
            return ""
        return plane.builtin.gate.take_warning()

    def record_doubts(self) -> None:
        """Remembers the objects that work here, but may hang on Kubernetes. Their Events are gone after the stop."""
        plane = self._planes.latest
        if plane is None or not any(
            map(plane.server.registry.peek_all, ("statefulsets.apps", "persistentvolumeclaims"))
        ):
            return
        for event in plane.server.registry.peek_all("events"):
            if event.get("reason") in (ENDLESS_ROLLOUT, MISSING_DATA_SOURCE):
                owner = event.get("involvedObject") or {}
                name = f"{owner.get('kind')} {owner.get('namespace')}/{owner.get('name')}"
                self._doubts.setdefault(owner.get("uid", ""), f"{name}: {event.get('message')}")

    def take_doubts(self) -> list[str]:
        """Returns a warning, once, for each StatefulSet or PVC that may hang on Kubernetes."""
        self.record_doubts()
        warnings = [warning for warning in self._doubts.values() if warning]
        self._doubts = dict.fromkeys(self._doubts, "")
        return warnings

    async def history(
        self, reference: str = "", *, namespace: str | None = None, since: float | None = None
    ) -> History:
        """Returns the changes since the start, or the last `restore` or `set_baseline`, with their times and authors.

        See `LocalCluster.history`.
        """
        if namespace is not None and not reference:
            raise ValueError(
                f'namespace {namespace!r} needs a reference, such as "pods/web-0"; without one, a history has all namespaces'
            )
        return await self._planes.current.records.history(reference, namespace or "default", since)

    async def read_kept_history(self) -> History:
        """Returns the changes of all objects for a report, which shows a gap instead of raising."""
        return await self._planes.current.records.kept_history()
