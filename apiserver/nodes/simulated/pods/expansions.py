"""Finishes the expansion of the volumes that simulated pods have mounted.

    a resizer grows the PV, and sets FileSystemResizePending on the PVC ─► a node has the volume mounted
    ─► the PVC gets the capacity of the PV, and loses the condition

A simulated node can do that while its pod runs. Without a pod, the PVC keeps waiting.

Upstream: pkg/volume/util/operationexecutor/node_expander.go.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from apiserver.client import (
    Client,
    EventRecorder,
    Informer,
    InformerFactory,
    TimerClock,
    WorkQueue,
    is_finished,
    key_of,
)
from apiserver.errors import ORDINARY_ERRORS
from apiserver.nodes.pods import list_used_volumes
from apiserver.nodes.simulated.pods.attachments import find_users
from apiserver.objects import api
from apiserver.objects.meta import is_condition_true, parse_quantity
from apiserver.objects.semantics.volumes import claims_of, is_prebound_to, pvc_name_of, size_of_volume
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks

log = logging.getLogger(__name__)

PENDING = "FileSystemResizePending"
RESIZE_CONDITIONS = (PENDING, "Resizing", "ControllerResizeError", "NodeResizeError")


class VolumeExpansions:
    """The pending expansions of a fleet. It watches PVCs only once a pod has one, and PVs once an expansion is pending.

    Args:
        client: Writes the status of PVCs.
        clock: Times the backoff after a failed write.
        informers: Provides the informers of PVCs and PVs.
        pods: The pods of the fleet.
        recorder: Records the Events of the kubelets.
        is_simulated: Returns whether a working node of the fleet runs a pod.
        on_failure: Called if the task that finishes the expansions fails.
    """

    def __init__(
        self,
        client: Client,
        clock: TimerClock,
        informers: InformerFactory,
        pods: Informer[api.Pod],
        recorder: EventRecorder,
        is_simulated: Callable[[api.Pod], bool],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._client = client
        self._informers = informers
        self._pods = pods
        self._recorder = recorder
        self._is_simulated = is_simulated
        self._watches_claims = False
        self._volumes: Informer[api.PersistentVolume] | None = None
        self._pending: dict[str, api.PersistentVolumeClaim] = {}  # By key.
        self._queue: WorkQueue[str] = WorkQueue(clock)
        self._tasks = Tasks(on_failure)

    def pod_added(self, pod: api.Pod) -> None:
        if not self._watches_claims and claims_of(pod):
            self._watches_claims = True
            claims = self._informers.informer(api.PERSISTENT_VOLUME_CLAIMS)
            claims.add_handler(on_change=self._claim_changed, on_delete=self._forget)

    def pod_changed(self, pod: api.Pod) -> None:
        """Handles a pod that may have mounted its volumes, or whose node may have recovered."""
        if self._pending:
            for key in claims_of(pod):
                self._enqueue(key)

    async def close(self) -> None:
        self._queue.close()
        await self._tasks.stop()

    def _claim_changed(self, claim: api.PersistentVolumeClaim) -> None:
        if not is_condition_true(claim, PENDING):
            self._forget(claim)
            return
        if self._volumes is None:
            self._volumes = self._informers.informer(api.PERSISTENT_VOLUMES)
            self._volumes.add_handler(on_change=self._volume_changed)
            self._tasks.start(self._queue.run(1, self._finish, _log_error), "expansion of volumes")
        self._pending[key_of(claim)] = claim
        self._enqueue(key_of(claim))

    def _forget(self, claim: api.PersistentVolumeClaim) -> None:
        self._pending.pop(key_of(claim), None)

    def _volume_changed(self, volume: api.PersistentVolume) -> None:
        if reference := volume["spec"].get("claimRef"):
            self._enqueue(f"{reference.get('namespace')}/{reference.get('name')}")

    def _enqueue(self, key: str) -> None:
        if key in self._pending:
            self._queue.add(key)

    async def _finish(self, key: str) -> None:
        claim = self._pending.get(key)
        if claim is None or self._volumes is None:
            return
        volume = self._volumes.get(claim["spec"].get("volumeName") or "")
        if volume is None or not is_prebound_to(volume, claim):
            return
        status = claim["status"].copy()
        capacity = status.get("capacity") or {}
        if size_of_volume(volume) <= parse_quantity(capacity.get("storage") or "0"):
            return
        users = [pod for pod in find_users(self._pods, key) if self._is_simulated(pod) and _has_mounted(pod, claim)]
        if not users:
            return

        status["capacity"] = {**capacity, "storage": volume["spec"]["capacity"]["storage"]}
        status["conditions"] = [
            condition for condition in status["conditions"] if condition["type"] not in RESIZE_CONDITIONS
        ]
        steps = status.get("allocatedResourceStatuses") or {}
        status["allocatedResourceStatuses"] = {name: step for name, step in steps.items() if name != "storage"}
        written = await self._client.update_status(api.PERSISTENT_VOLUME_CLAIMS, {**claim, "status": status})

        node_name = users[0]["spec"]["nodeName"]
        message = f'MountVolume.NodeExpandVolume succeeded for volume "{volume["metadata"]["name"]}" {node_name}'
        self._recorder.event(users[0], "Normal", "FileSystemResizeSuccessful", message)
        self._recorder.event(written, "Normal", "FileSystemResizeSuccessful", message)


def _has_mounted(pod: api.Pod, claim: api.PersistentVolumeClaim) -> bool:
    """Returns whether a pod has mounted a PVC of its namespace."""
    if is_finished(pod) or not is_condition_true(pod, "PodReadyToStartContainers"):
        return False
    names = [pvc_name_of(volume, pod["metadata"]["name"]) for volume in list_used_volumes(pod)]
    return claim["metadata"]["name"] in names


def _log_error(key: str, error: Exception) -> None:
    if isinstance(error, ORDINARY_ERRORS):
        log.debug("the expansion of PVC %s: %s", key, error)
    else:
        report_bug(f"expansion of PVC {key}", error)
