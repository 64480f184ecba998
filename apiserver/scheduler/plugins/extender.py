"""Scheduler extenders: HTTP webhooks that filter, score, preempt and bind, as with kube-scheduler.

    filter      ──▶ the allowed nodes among the feasible ones           ┐ called before each decision, which uses the results
    prioritize  ──▶ a score from 0 to 10 for each of them               ┘
    preempt     ──▶ the allowed preemption candidates and their victims
    bind        ──▶ binds the pod in place of the scheduler

An extender with managedResources is called only for pods that request one of them. If an `ignorable` extender does not respond,
the decision is made without it; otherwise the pod is retried later.

The wire format is that of k8s.io/kube-scheduler/extender/v1. Field names are case-insensitive, as in Go's encoding/json.

Upstream: pkg/scheduler/extender.go.
"""

from __future__ import annotations

import json
import logging
import ssl
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from apiserver.client import HttpTransport
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import Object
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.config.extender_config import ExtenderConfig
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, error, unresolvable, unschedulable
from apiserver.scheduler.node_to_status import Candidate
from kvcluster.support.process.user_code import running_user_code
from kvcluster.support.process.user_files import read_file
from kvcluster.support.security.trust import build_client_context, load_certificate
from kvcluster.support.timing.holds import Callees

log = logging.getLogger(__name__)

POINTS_PER_SCORE = 10
"""The factor that converts an extender's score (at most 10) to a plugin's score (at most 100)."""


class ExtenderResult(NamedTuple):
    """The extender's rejections and scores for a pod, by node. `sent_nodes` has the nodes in the request."""

    pod: PodKey
    sent_nodes: frozenset[str]
    rejections: dict[str, Status]
    scores: dict[str, int]


def _ssl_context(config: ExtenderConfig) -> ssl.SSLContext | None:
    """Builds the TLS context like client-go's TLSConfigFor, which reports invalid settings for HTTP URLs too."""
    has_ca = bool(config.ca_data or config.ca_file)
    has_certificate = bool((config.cert_data or config.cert_file) and (config.key_data or config.key_file))
    if not config.url.startswith("https:") and not has_ca and not has_certificate:
        return None
    if has_ca and config.is_insecure:
        raise ValueError("specifying a root certificates file with the insecure flag is not allowed")
    ca_bundle = config.ca_data or (read_file(config.ca_file) if has_ca else b"")
    context = build_client_context(ca_bundle, verifies=not config.is_insecure, server_name=config.server_name)
    if has_certificate:
        pair = config.cert_data or read_file(config.cert_file), config.key_data or read_file(config.key_file)
        try:
            load_certificate(context, b"\n".join(pair))
        except ssl.SSLError:
            raise ValueError("the client certificate and its key are not a matching pair in PEM") from None
    return context


def _lowercase_keys(response: Any) -> Object:
    return {key.lower(): value for key, value in response.items()} if isinstance(response, dict) else {}


class Extender:
    """The plugin that calls one extender.

    Raises ValueError for invalid TLS settings, and OSError for unreadable files. As in kube-scheduler, an invalid URL
    only fails the requests.
    """

    def __init__(self, config: ExtenderConfig) -> None:
        self.name = f"extender {config.url}"
        self._config = config
        self._callees = Callees()
        self._transport: HttpTransport | None = None
        context = _ssl_context(config)
        with suppress(ValueError):
            self._transport = HttpTransport(config.url, ssl_context=context, request_timeout_s=config.timeout_s)
        self._result: ExtenderResult | None = None

    def _is_interested(self, pod: PodInfo) -> bool:
        return not self._config.resources or any(name in pod.requests for name in self._config.resources)

    async def _post(self, verb: str, message: Object) -> Any:
        """Returns the decoded response. Raises ServerUnreachableError unless the status is 200 and the body is JSON."""
        if self._transport is None:
            raise ServerUnreachableError(f'Post "{self._config.url}/{verb}": unsupported protocol scheme or no host')
        headers = [("Content-Type", "application/json")]
        with self._callees.hold(f"{self.name}/{verb}", self._config.timeout_s):
            response = await self._transport.request(
                "POST", f"/{verb}", headers=headers, body=json.dumps(message).encode()
            )
        if response.status != 200:
            raise ServerUnreachableError(f"{verb} responded with status {response.status}")
        try:
            return json.loads(response.body)
        except ValueError as cause:
            raise ServerUnreachableError(f"{verb} did not respond with JSON: {cause}") from cause

    # ---- before the decision ----

    async def prepare(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> Status:
        self._result = None
        if not self._is_interested(pod):
            return SUCCESS
        try:
            with running_user_code():  # the response may have any shape
                rejections = await self._filter(pod, nodes) if self._config.filter_verb else {}
        except ServerUnreachableError as failure:
            if self._config.is_ignorable:
                log.warning("pod %s: %s is ignored: %s", pod.name, self.name, failure)
                return SUCCESS
            return error(str(failure))
        feasible = [node for node in nodes if node.name not in rejections]
        scores = await self._prioritize(pod, feasible) if self._config.prioritize_verb and feasible else {}
        self._result = ExtenderResult(pod.key, frozenset(node.name for node in nodes), rejections, scores)
        return SUCCESS

    def _arguments(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> Object:
        """Builds the ExtenderArgs of a request."""
        if self._config.sends_names:
            return {"Pod": pod.pod, "Nodes": None, "NodeNames": [node.name for node in nodes]}
        return {"Pod": pod.pod, "Nodes": {"metadata": {}, "items": [node.node for node in nodes]}, "NodeNames": None}

    async def _filter(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> dict[str, Status]:
        response = _lowercase_keys(await self._post(self._config.filter_verb, self._arguments(pod, nodes)))
        if response.get("error"):
            raise ServerUnreachableError(str(response["error"]))
        if self._config.sends_names:
            allowed = response.get("nodenames") or []
        else:
            allowed = [node["metadata"]["name"] for node in (response.get("nodes") or {}).get("items") or ()]
        rejections = {node.name: unschedulable("") for node in nodes if node.name not in allowed}
        rejections |= {name: unschedulable(reason) for name, reason in (response.get("failednodes") or {}).items()}
        unresolvable_nodes = response.get("failedandunresolvablenodes") or {}
        return rejections | {name: unresolvable(reason) for name, reason in unresolvable_nodes.items()}

    async def _prioritize(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> dict[str, int]:
        """Returns the scores by node, or {} if the extender does not respond."""
        try:
            response = await self._post(self._config.prioritize_verb, self._arguments(pod, nodes))
            return {priority["host"]: int(priority["score"]) for priority in map(_lowercase_keys, response)}
        except (ServerUnreachableError, KeyError, TypeError, ValueError) as failure:
            log.warning("pod %s: %s: no scores: %r", pod.name, self.name, failure)
            return {}

    # ---- the decision ----

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: object) -> Status:
        result = self._result
        return SUCCESS if result is not None and result.pod == pod.key and result.rejections else SKIP

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        assert self._result is not None
        return self._result.rejections.get(node.name, SUCCESS)

    def pre_score(self, state: CycleState, pod: PodInfo, nodes: object) -> Status:
        result = self._result
        return SUCCESS if result is not None and result.pod == pod.key and result.scores else SKIP

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        assert self._result is not None
        return self._result.scores.get(node.name, 0) * POINTS_PER_SCORE

    def reserve(self, state: CycleState, pod: PodInfo, node_name: str) -> Status:
        """Rejects a node that the extender has not seen, because the node was infeasible when the request was sent."""
        result = self._result
        is_known = result is None or result.pod != pod.key or node_name in result.sent_nodes
        return SUCCESS if is_known else unschedulable("the nodes changed after the extender was called")

    # ---- preemption and binding ----

    async def preempt(self, pod: PodInfo, candidates: Sequence[Candidate]) -> Sequence[Candidate]:
        """Returns the candidates that the extender allows, possibly with fewer victims."""
        if not self._config.preempt_verb or not self._is_interested(pod):
            return candidates
        by_name = {
            candidate.node_name: {
                "Pods": [
                    {"UID": victim.key.uid} if self._config.sends_names else victim.pod for victim in candidate.victims
                ],
                "NumPDBViolations": candidate.violations,
            }
            for candidate in candidates
        }
        field = "NodeNameToMetaVictims" if self._config.sends_names else "NodeNameToVictims"
        try:
            response = _lowercase_keys(await self._post(self._config.preempt_verb, {"Pod": pod.pod, field: by_name}))
        except ServerUnreachableError as failure:
            log.warning("pod %s: %s: preemption: %s", pod.name, self.name, failure)
            return candidates if self._config.is_ignorable else ()
        allowed = {
            name: _lowercase_keys(meta_victims)
            for name, meta_victims in (response.get("nodenametometavictims") or {}).items()
        }
        narrowed = []
        for candidate in candidates:
            if candidate.node_name in allowed:
                meta_victims = allowed[candidate.node_name]
                uids = [_lowercase_keys(victim).get("uid") for victim in meta_victims.get("pods") or ()]
                victims = tuple(victim for victim in candidate.victims if victim.key.uid in uids)
                narrowed.append(Candidate(candidate.node_name, victims, int(meta_victims.get("numpdbviolations") or 0)))
        return narrowed

    async def bind(self, state: CycleState, pod: PodInfo, node_name: str) -> Status:
        if not self._config.bind_verb or not self._is_interested(pod):
            return SKIP
        key = pod.key
        message = {"PodName": key.name, "PodNamespace": key.namespace, "PodUID": key.uid, "Node": node_name}
        try:
            response = _lowercase_keys(await self._post(self._config.bind_verb, message))
        except ServerUnreachableError as failure:
            return error(str(failure))
        return error(str(response["error"])) if response.get("error") else SUCCESS

    async def close(self) -> None:
        if self._transport is not None:
            await self._transport.close()
