"""Finds the changes of a sample that the server accepts.

Each change is tried in a dry run while the operator is running, so that the operator's webhooks can reject it too.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection

from apiserver.client import Client
from apiserver.errors import StatusError
from apiserver.explore.properties.changes import (
    Change,
    derive_broken,
    derive_changes,
    derive_toggles,
    find_rejection,
    list_unchanged,
)
from apiserver.explore.properties.samples import Sample, identify
from apiserver.explore.properties.scripts import name_change
from apiserver.explore.results import Check, ExplorationError

FURTHER_FIELDS = 20
"""How many fields that the sample lacks are changed by default. Each costs a run, and a pod template has over a thousand."""
DRY_RUNS_PER_FIELD = 5
"""The number of dry runs that may be spent for each of the FURTHER_FIELDS.

A limit is needed because in some CRDs, nearly all fields are immutable.
"""
MAX_DEFECTIVE = 3
"""How many changes may turn out not to work before the scenario for the faults does without a change.

Each attempt repeats the references.
"""
_MAIN_FIELD = re.compile(r"(?i)(replicas|size|count|image)$")


class AcceptedChanges:
    """The changes of one sample that the server accepts, such as another image. `find` fills the attributes.

    Args:
        sample: The sample.
        names: The names of all samples and companions, to which a field may refer.
        is_wanted: Returns whether `only` includes a check. So a pattern can reach any field of the schema.
        all_fields: Whether to add more absent fields than FURTHER_FIELDS.
        budget_s: The duration of the budget; infinite if there is none.

    Attributes:
        changes: The accepted changes, the most promising first.
        broken: The accepted changes that cannot work, such as an image that cannot be pulled. They test `recovery`.
        toggles: An accepted change for each integer and boolean of the sample.
        left_out: The fields with a change that is not tried, each with the reason.
        is_complete: Whether all fields of the schema were considered.
        defective: The changes that were chosen as `main`, and have not worked in a run.
    """

    def __init__(
        self,
        sample: Sample,
        names: Collection[str],
        is_wanted: Callable[[Check], bool],
        *,
        all_fields: bool,
        budget_s: float,
    ) -> None:
        self.changes: list[Change] = []
        self.broken: list[Change] = []
        self.toggles: list[Change] = []
        self.left_out: list[tuple[str, str]] = []
        self.is_complete = True
        self.defective: list[Change] = []
        self._sample = sample
        # A value that repeats the sample's own name refers to another object only if a companion has that name too.
        self._names = (set(names) - {sample.name.name}) | {identify(obj).name for obj in sample.companions}
        self._is_wanted = is_wanted
        # The check of a change takes more than a second, so a budget has no time for more changes than it has seconds.
        self._max_further_fields = max(FURTHER_FIELDS, budget_s) if all_fields else FURTHER_FIELDS

    @property
    def main(self) -> Change | None:
        """The change that the scenario for the faults makes, preferably of the replicas or the image; None if there is none.

        It does not depend on `only` or `skip`, so that the ids of the faults do not depend on them either.
        """
        if len(self.defective) >= MAX_DEFECTIVE:
            return None
        present = [change for change in self.changes if change.in_sample and change not in self.defective]
        values = [change for change in present if change.kind == "value"]
        return next(
            (change for change in values if _MAIN_FIELD.search(change.field)), next(iter(values or present), None)
        )

    def list_checked(self) -> list[Change]:
        """Returns the changes whose path independence is checked: `changes`, and the toggles that scale down.

        Without those checks, a member that never returns after a scale down and up would be taken for the right state.
        """
        patches = [change.patch for change in self.changes]
        decreases = [
            toggle._replace(kind="decrease")
            for toggle in self.toggles
            if toggle.patch not in patches and not toggle.is_increase
        ]
        values = [change for change in self.changes if change.kind == "value"]
        return [*values, *decreases, *(change for change in self.changes if change.kind != "value")]

    async def find(self, client: Client) -> None:
        """Fills the attributes. Raises ExplorationError if the server cannot decide on a change."""
        sample = self._sample
        self.changes, self.left_out = [], list(list_unchanged(sample.obj, sample.schema, self._names).items())
        self.broken = [
            change for change in derive_broken(sample.obj, sample.schema) if not await self._reject(client, change)
        ]
        self.toggles = []
        for alternatives in derive_toggles(sample.obj, sample.schema, self._names):
            for change in alternatives:
                if not await self._reject(client, change):
                    self.toggles.append(change)
                    break
        accepted = tried = 0
        for change in derive_changes(sample.obj, sample.schema, self._names):
            if not change.in_sample:
                if accepted >= self._max_further_fields or tried >= DRY_RUNS_PER_FIELD * self._max_further_fields:
                    self.is_complete = False
                    return
                if not self._is_wanted(name_change(sample, change)):
                    self.is_complete = False
                    continue
                tried += 1
            if rejection := await self._reject(client, change):
                self.left_out.append((change.field, rejection))
            else:
                self.changes.append(change)
                if not change.in_sample:
                    accepted += 1

    async def _reject(self, client: Client, change: Change) -> str | None:
        try:
            return await find_rejection(client, self._sample.resource, self._sample.obj, change)
        except StatusError as error:
            if error.code == 404:
                raise ExplorationError(f"the sample {self._sample.label} is deleted right after its creation") from None
            return f"the dry run failed: {error}"
