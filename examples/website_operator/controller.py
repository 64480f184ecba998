"""The control loop: watches fill a queue, and one worker reconciles Websites."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from threading import Thread

from api import ERRORS, Api, Object

LABEL = "example.com/website"
"""On a dependent, it names the Website."""
BATCH_S = 0.03
"""Events that arrive within this time cause only one reconcile."""
RETRY_S = 0.1

Key = tuple[str, str]
"""The namespace and the name of a Website."""


def run_controller(api: Api, reconcile: Callable[[Api, Object], None], dependents: Sequence[str]) -> None:
    """Reconciles each Website at the start, when it or a dependent changes, and again after an error. Never returns."""
    queue: SimpleQueue[Key] = SimpleQueue()
    for resource in ("websites", *dependents):
        Thread(target=_follow, args=(api, resource, queue), daemon=True).start()
    while True:
        keys = {queue.get()}
        time.sleep(BATCH_S)
        keys.update(queue.get() for _ in range(queue.qsize()))
        for key in sorted(keys):
            try:
                website = api.get("websites", *key)
                if website and "deletionTimestamp" not in website["metadata"]:
                    reconcile(api, website)
            except ERRORS as error:
                print(f"retrying website {'/'.join(key)}: {error}", flush=True)
                time.sleep(RETRY_S)
                queue.put(key)


def _follow(api: Api, resource: str, queue: SimpleQueue[Key]) -> None:
    """Enqueues the Website of each object that changes. A new list also reveals what was deleted between two watches."""
    seen: set[Key] = set()
    while True:
        try:
            for number, objects in enumerate(api.list_and_watch(resource, "" if resource == "websites" else LABEL)):
                keys = {_key_of(resource, obj["metadata"]) for obj in objects}
                seen |= keys
                for key in seen if number == 0 else keys:
                    queue.put(key)
        except ERRORS as error:
            print(f"watching {resource} again: {error}", flush=True)
            time.sleep(RETRY_S)


def _key_of(resource: str, metadata: Object) -> Key:
    return metadata["namespace"], metadata["name"] if resource == "websites" else metadata["labels"][LABEL]
