"""Finds out whether NetworkPolicies deny the pod of a real process the API server.

The process reaches the API server directly, so no policy stops its requests. Without this check, an operator would pass
its tests, and then hang in a cluster that enforces the policies of its own manifests.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, cast

from apiserver.client import Object
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import API_SERVER_KEY, Policies, Verdict, list_slice_endpoints
from apiserver.objects.semantics.services import service_key_of

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

ADVICE = "Allow egress to the ports 443 and 6443, without a selector."
_POLICIES = "networkpolicies.networking.k8s.io"


async def judge_pods(cluster: LocalBackend, namespace: str, pod_uids: Collection[str]) -> list[Verdict]:
    """Judges the connections of these pods to the API server. Raises the errors of the store."""
    await cluster.api_server.registry.catch_up()
    if not pod_uids or not (policies := await read_policies(cluster, namespace)):
        return []
    pods = await cluster.api_server.registry.list_cached("pods", namespace)
    own = [cast(api.Pod, pod) for pod in pods if pod["metadata"]["uid"] in pod_uids]
    return [policies.decide_api_server(policies.describe_pod(pod)) for pod in own]


async def find_policy_warning(cluster: LocalBackend, deployment: Object | None) -> str:
    """Returns a warning if the pods of the Deployment may not reach the API server; otherwise ""."""
    if deployment is None:
        return ""
    await cluster.api_server.registry.catch_up()
    name, namespace = deployment["metadata"]["name"], deployment["metadata"]["namespace"]
    policies = await read_policies(cluster, namespace)
    party = policies.describe_template(f"deployment/{name}", namespace, deployment["spec"]["template"])
    verdict = policies.decide_api_server(party)
    if verdict.is_denied:
        return f"The process reached the API server, but its pod would not: {verdict}. {ADVICE}"
    return f"The process reached the API server, but {verdict}. {ADVICE}" if verdict.doubt else ""


async def read_policies(cluster: LocalBackend, namespace: str) -> Policies:
    """Returns the policies of a namespace. The API server is no pod, so no others matter for a request to it."""
    registry = cluster.api_server.registry
    objects = await registry.list_cached(_POLICIES, namespace)
    slices = await registry.list_cached("endpointslices.discovery.k8s.io", "default") if objects else []
    api_endpoints = list_slice_endpoints(each for each in slices if service_key_of(each) == API_SERVER_KEY)
    return Policies(objects, lambda name: None, api_endpoints)
