"""The control loop that the operators in this directory share: watches fill a cache, and one worker reconciles Sites."""

from __future__ import annotations

import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from http.client import HTTPException
from queue import SimpleQueue
from threading import Thread

from api import Api, ApiError, Object

BATCH_S = 0.03
"""Events that arrive within this time cause only one reconcile."""
RETRY_S = 0.1
ERRORS = (ApiError, HTTPException, OSError)


cache: dict[str, dict[str, Object]] = defaultdict(dict)
"""The watched objects, by resource and name. Like every informer's cache, it may lag behind the API server."""


def run(
    reconcile: Callable[[Api, Object], None],
    *,
    watch: Sequence[str] = (),
    on_delete: Callable[[Api, str], None] | None = None,
) -> None:
    """Reconciles each Site at the start, after each change, and again after an error. Never returns.

    Args:
        reconcile: Receives the current state of a Site, which is read from the API server.
        watch: Further resources to cache. A change of an object reconciles the Site that its label "site" names.
        on_delete: Receives the name of a Site that no longer exists.
    """
    api = Api()
    queue: SimpleQueue[str] = SimpleQueue()
    for resource in ("sites", *watch):
        version = _fill_cache(api, resource, queue)
        Thread(target=_follow, args=(api, resource, version, queue), daemon=True).start()
    while True:
        names = {queue.get()}
        time.sleep(BATCH_S)
        names.update(queue.get() for _ in range(queue.qsize()))
        for name in sorted(names):
            try:
                if site := api.get("sites", name):
                    reconcile(api, site)
                elif on_delete:
                    on_delete(api, name)
            except ERRORS as error:
                print(f"retrying site {name}: {error}")
                time.sleep(RETRY_S)
                queue.put(name)


def choose[Form](faulty: Form, corrected: Form) -> Form:
    """Returns the form that the command line names."""
    if sys.argv[1:] not in (["faulty"], ["corrected"]):
        sys.exit(f"usage: python {sys.argv[0]} faulty|corrected")
    return faulty if sys.argv[1] == "faulty" else corrected


def site_of(obj: Object) -> str | None:
    """Returns the name of the Site to which an object belongs, according to its label."""
    return obj["metadata"].get("labels", {}).get("site")


def _fill_cache(api: Api, resource: str, queue: SimpleQueue[str]) -> str:
    """Replaces the cached objects of a resource, and returns the resourceVersion of the new ones."""
    objects, version = api.list(resource)
    previous = cache[resource]
    cache[resource] = {obj["metadata"]["name"]: obj for obj in objects}
    for obj in (*previous.values(), *objects):
        _enqueue(resource, obj, queue)
    return version


def _follow(api: Api, resource: str, version: str, queue: SimpleQueue[str]) -> None:
    """Keeps the cache of a resource up to date. Lists again whenever the watch ends."""
    while True:
        try:
            for event, obj in api.watch(resource, version or _fill_cache(api, resource, queue)):
                if event == "DELETED":
                    del cache[resource][obj["metadata"]["name"]]
                else:
                    cache[resource][obj["metadata"]["name"]] = obj
                _enqueue(resource, obj, queue)
        except ERRORS as error:
            print(f"watching {resource} again: {error}")
            time.sleep(RETRY_S)
        version = ""


def _enqueue(resource: str, obj: Object, queue: SimpleQueue[str]) -> None:
    if name := (obj["metadata"]["name"] if resource == "sites" else site_of(obj)):
        queue.put(name)
