"""Gives objects to the built-in plugins of a profile, for tests of a single scheduling cycle."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from apiserver.client import LoopClock
from apiserver.scheduler.runtime.profile import SchedulingProfile
from apiserver.scheduler.simulation.offline import OfflineInformers, build_offline_client, find_resources


def fill_informers(profile: SchedulingProfile, objects: Iterable[Any]) -> None:
    """Starts the profile's plugins with informers that have these objects, which need an apiVersion and a kind."""
    objects = list(objects)
    by_resource: dict[tuple[str, ...], list[Any]] = {}
    for resource, manifest in zip(find_resources(objects), objects, strict=True):
        by_resource.setdefault(resource, []).append(manifest)
    informers = OfflineInformers(build_offline_client(), LoopClock(), by_resource)
    for _, start in profile.points["start"]:
        start(SimpleNamespace(informers=informers))
    informers.start()
