"""Polls the kinds that the dashboard does not watch, but needs for its diagnosis: custom resources, Secrets and so on.

A cluster may serve hundreds of kinds, and gains new ones while it runs. A watch on each would hold as many connections.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress

from apiserver.client import AnyObject, Client, Object
from apiserver.dashboard.kinds import build_key
from apiserver.dashboard.states import describe_custom_resource
from apiserver.dashboard.view_model import Item, format_labels
from apiserver.diagnosis.checks import CHECKED_KINDS
from apiserver.diagnosis.known_objects import WORKLOADS, Targets, is_custom
from apiserver.diagnosis.loading import OtherObjects, load_other_objects
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.diagnosis.targets import load_targets
from apiserver.diagnosis.verdicts import Diagnosis
from apiserver.errors import ServerUnreachableError, StatusError
from kvcluster.support.timing import unpatched

MIN_INTERVAL_S, MAX_INTERVAL_S = 5.0, 60.0
"""A poll lists many kinds, so it must be rare. Changes of these kinds show up to this much later."""
IDLE_FACTOR = 20
"""A rate limit: between those bounds, polling takes at most 1/IDLE_FACTOR of the time."""


class UnwatchedObjects:
    """Polls in the background while `run` runs. During an outage, it keeps the last result.

    Args:
        watched: The live objects of the view model, by kind and key.

    Attributes:
        has_changed: Whether a poll has found a change since the last call of `diagnose`.
        search_index: The fields `others` and `unsearched` of the event stream (events.py); empty before the first poll.
    """

    def __init__(self, client: Client, namespace: str | None, watched: Mapping[str, Mapping[str, Object]]) -> None:
        self.has_changed = False
        self.search_index: dict[str, object] = {}
        self._has_seen_outage = False  # since the start of the poll
        self._client = client
        self._namespace = namespace
        self._watched = watched
        self._others = OtherObjects()
        self._targets = Targets({}, namespace)
        self._referrers: set[tuple[str, int]] = set()

    def note_outage(self) -> None:
        """Tells the running poll that its failures may say nothing about the kinds that it lists."""
        self._has_seen_outage = True

    def diagnose(self) -> Diagnosis:
        """Diagnoses the watched objects together with those of the last poll.

        An object that is newer than that poll gets no warning about its references: their targets may be newer too.
        """
        self.has_changed = False
        diagnosed = self._build_explainer().diagnose().problems
        problems = [
            problem
            for problem in diagnosed
            if not problem.obstacle.is_dangling_reference or _identify(problem.object) in self._referrers
        ]
        return Diagnosis(problems, self._others.unlisted)

    def _build_explainer(self) -> ReadinessExplainer:
        watched = {kind: objects.values() for kind, objects in self._watched.items()}
        return ReadinessExplainer(watched, self._others.objects, self._targets)

    async def run(self) -> None:
        """Polls until it is cancelled."""
        while True:
            started_s = unpatched.monotonic()
            self._has_seen_outage = False
            with suppress(StatusError, ServerUnreachableError):
                await self._poll()
            busy_s = 0.0 if self._has_seen_outage else unpatched.monotonic() - started_s  # waiting is no load
            await unpatched.sleep(min(MAX_INTERVAL_S, max(MIN_INTERVAL_S, IDLE_FACTOR * busy_s)))

    async def _poll(self) -> None:
        others = await load_other_objects(self._client, self._namespace)
        if self._has_seen_outage and set(others.skipped) - set(self._others.skipped):
            return
        objects = [(kind, obj) for kind in CHECKED_KINDS for obj in self._watched.get(kind, {}).values()]
        objects += [(obj["kind"], obj) for obj in others.objects if not is_custom(obj)]
        targets = await load_targets(self._client, self._namespace, objects)
        polled = others, targets, {_identify(obj) for _, obj in objects}
        self.has_changed |= polled != (self._others, self._targets, self._referrers)
        self._others, self._targets, self._referrers = polled
        self.search_index = {"others": self._build_items(), "unsearched": others.skipped}

    def _build_items(self) -> dict[str, Item]:
        """A custom resource has a state. `owns` has the keys of its workloads and pods."""
        owned: defaultdict[str, list[str]] = defaultdict(list)
        custom = {obj["metadata"]["uid"] for obj in self._others.objects if is_custom(obj)}
        for kind in WORKLOADS if custom else ():
            for key, obj in self._watched.get(kind, {}).items():
                for owner in obj["metadata"].get("ownerReferences") or ():
                    owned[owner["uid"]].append(f"{kind}/{key}")
        items: dict[str, Item] = {}
        explainer = self._build_explainer() if custom & owned.keys() else None
        for obj in self._others.objects:
            item: dict[str, object] = {"labels": format_labels(obj)}
            if (uid := obj["metadata"]["uid"]) in custom:
                obstacle = explainer.explain(obj["kind"], obj) if explainer else None
                item["state"], item["isWhole"] = describe_custom_resource(obj, obstacle)
                item["owns"] = owned[uid]
            items[build_key(obj)] = item
        return items


def _identify(obj: AnyObject) -> tuple[str, int]:
    """Returns what identifies an object's spec."""
    return obj["metadata"]["uid"], obj["metadata"].get("generation", 0)
