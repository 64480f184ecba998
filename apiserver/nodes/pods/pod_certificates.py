"""Requests the certificates of podCertificate projections, and renews them.

    a new key ─► a PodCertificateRequest ─► Issued ─► the pod's files ─► beginRefreshAt ─► a new key …
                                         └► Denied or Failed: final, even after an earlier certificate

The keys are only in memory, so a node requests all certificates again when it restarts.

Upstream: pkg/kubelet/podcertificate. Unlike upstream, a renewal has no jitter, and no Events are recorded.
"""

from __future__ import annotations

import asyncio
import logging
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from apiserver.client import Client, InformerFactory, TimerClock
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects import api
from apiserver.objects.meta import parse_time
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)

ABANDON_AFTER_S = 600.0
"""The age at which a request that has disappeared is replaced: upstream's assumeDeletedThreshold."""
MIN_RENEWAL_S = 60.0
"""The period at which a kubelet looks for certificates to renew. It prevents a hot loop if beginRefreshAt has passed."""
INITIAL_BACKOFF_S, MAX_BACKOFF_S = 1.0, 1000.0
"""The backoff after a request could not be created."""


class Credential(NamedTuple):
    """A private key and its certificate chain, in PEM. Both are empty if `problem` says why there is none."""

    key: bytes = b""
    chain: bytes = b""
    problem: str = ""


_NOT_ISSUED = Credential(problem="credential bundle is not issued yet")


@dataclass
class _Projection:
    source: api.PodCertificateProjection
    credential: Credential = _NOT_ISSUED
    task: asyncio.Task[None] | None = None


class PodCertificates:
    """The credentials of the pods of a node or a fleet. `on_change` receives the UID of a pod whose credential is new."""

    def __init__(
        self, client: Client, clock: TimerClock, informers: InformerFactory, on_change: Callable[[str], None]
    ) -> None:
        self._client = client
        self._clock = clock
        self._informers = informers
        self._on_change = on_change
        self._pods: dict[str, dict[tuple[str, int], _Projection]] = {}  # by UID, then by volume and index of the source
        self._tasks = Tasks(lambda error: None)  # `keep_trying` reports each error, and never gives up

    def track(self, pod: api.Pod) -> None:
        """Keeps the pod's certificates issued until `forget`. As upstream, that includes the volumes that nobody mounts."""
        uid = pod["metadata"]["uid"]
        if uid in self._pods:
            return
        for volume in pod["spec"].get("volumes") or ():
            for index, source in enumerate((volume.get("projected") or {}).get("sources") or ()):
                if "podCertificate" in source:
                    projection = _Projection(source["podCertificate"])
                    self._pods.setdefault(uid, {})[volume["name"], index] = projection
                    projection.task = self._tasks.keep_trying(partial(self._renew, pod, projection), "pod certificate")

    def forget(self, uid: str) -> None:
        for projection in self._pods.pop(uid, {}).values():
            assert projection.task is not None
            projection.task.cancel()

    def find(self, uid: str, volume_name: str, index: int) -> Credential:
        """Returns the credential for the source at `index` of a projected volume."""
        projection = self._pods.get(uid, {}).get((volume_name, index))
        if projection is None:
            return Credential(problem="the source podCertificate is not supported")  # by a caller that tracks no pods
        return projection.credential

    async def close(self) -> None:
        await self._tasks.stop()

    async def _renew(self, pod: api.Pod, projection: _Projection) -> None:
        from apiserver.objects.kinds.certificates import x509  # noqa: PLC0415 - cryptography is slow to load

        while True:
            key, stub = x509.generate_stub_request(projection.source["keyType"])
            request = await self._create_request(pod, projection.source, stub)
            status = await self._wait_for_decision(request)
            if status is None:
                continue
            (decision,) = status["conditions"]  # Validation allows exactly one.
            if decision["type"] == "Issued":
                chain = x509.encode_certificates(block.content for block in x509.pem_blocks(status["certificateChain"]))
                projection.credential = Credential(key, chain)
            else:
                cause = f'reason="{decision.get("reason", "")}" message="{decision.get("message", "")}"'
                problem = f"PodCertificateRequest was permanently {decision['type'].lower()}: {cause}"
                projection.credential = Credential(problem=problem)
            self._on_change(pod["metadata"]["uid"])
            if projection.credential.problem:
                return
            remaining_s = parse_time(status["beginRefreshAt"]) - self._clock.now_s()
            await self._clock.routine.sleep(max(remaining_s, MIN_RENEWAL_S))

    async def _create_request(
        self, pod: api.Pod, source: api.PodCertificateProjection, stub: bytes
    ) -> api.PodCertificateRequest:
        """Creates the request, and retries until that succeeds. `stub` is a PKCS #10 request with the public key."""
        name, namespace, uid = pod["metadata"]["name"], pod["metadata"]["namespace"], pod["metadata"]["uid"]
        spec: api.PodCertificateRequestSpec = {
            "signerName": source["signerName"],
            "podName": name,
            "podUID": uid,
            "serviceAccountName": pod["spec"].get("serviceAccountName") or "default",
            "nodeName": pod["spec"]["nodeName"],
            "stubPKCS10Request": b64encode(stub).decode(),
        }
        if "maxExpirationSeconds" in source:
            spec["maxExpirationSeconds"] = source["maxExpirationSeconds"]
        if "userAnnotations" in source:
            spec["unverifiedUserAnnotations"] = source["userAnnotations"]
        owner = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}
        metadata = {"generateName": "req-", "namespace": namespace, "ownerReferences": [owner]}

        failures = 0
        while True:
            try:
                account = await self._client.get(api.SERVICE_ACCOUNTS, spec["serviceAccountName"], namespace)
                node = await self._client.get(api.NODES, spec["nodeName"])
                uids = {"serviceAccountUID": account["metadata"]["uid"], "nodeUID": node["metadata"]["uid"]}
                request = {"metadata": metadata, "spec": {**spec, **uids}}
                return await self._client.create(api.POD_CERTIFICATE_REQUESTS, request)
            except (StatusError, ServerUnreachableError) as error:
                level = logging.DEBUG if failures else logging.WARNING
                log.log(level, "failed to request a certificate for pod %s/%s: %s", namespace, name, error)
            failures += 1
            await self._clock.routine.sleep(backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S))

    async def _wait_for_decision(self, created: api.PodCertificateRequest) -> api.PodCertificateRequestStatus | None:
        """Returns the status once a signer has set its condition, or None if the request was deleted."""
        name, namespace = created["metadata"]["name"], created["metadata"]["namespace"]
        # A node may only watch the requests that name it.
        selector = f"metadata.name={name},spec.nodeName={created['spec']['nodeName']}"
        informer = self._informers.informer(api.POD_CERTIFICATE_REQUESTS, namespace=namespace, field_selector=selector)
        changed, is_overdue = asyncio.Event(), False

        def on_overdue() -> None:
            nonlocal is_overdue
            is_overdue = True
            changed.set()

        informer.add_handler(on_change=lambda _: changed.set(), on_delete=lambda _: changed.set())
        timer = self._clock.routine.call_later(ABANDON_AFTER_S, on_overdue)
        try:
            await informer.synced()
            while True:
                changed.clear()
                request = informer.get(name, namespace)
                if request is None and is_overdue:
                    return None
                if request is not None and (request.get("status") or {}).get("conditions"):
                    return request["status"]
                await changed.wait()
        finally:
            timer.cancel()
            self._informers.drop(informer)
