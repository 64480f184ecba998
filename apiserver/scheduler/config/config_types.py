"""The Go types of KubeSchedulerConfiguration, and strict decoding with them.

Upstream: k8s.io/kube-scheduler/config/v1, k8s.io/component-base/config/v1alpha1.
"""

from __future__ import annotations

from functools import cache
from typing import Any

from apiserver.errors import Causes
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.meta import DecodeError, Object, Types, decode_typed, deep_copy, invalid, parse_duration
from apiserver.scheduler.config.plugin_sets import GROUP_POINTS, POINTS
from apiserver.scheduler.runtime.profile import PluginError

API_VERSION = "kubescheduler.config.k8s.io/v1"


def _struct(pointers: str = "", **fields: str) -> Object:
    """Returns an entry for `Types`. Zero values count as missing, except in the fields that `pointers` lists."""
    scalars = [name for name, type_ in fields.items() if "." not in type_ and type_ != "raw"]
    return {"f": fields, "z": [name for name in scalars if name not in pointers.split()]}


def _kind(pointers: str = "", **fields: str) -> Object:
    return _struct(pointers, apiVersion="string", kind="string", **fields)


_TABLE = {
    "v1.KubeSchedulerConfiguration": _kind(
        "parallelism podInitialBackoffSeconds podMaxBackoffSeconds",
        parallelism="int32", percentageOfNodesToScore="int32", podInitialBackoffSeconds="int64", podMaxBackoffSeconds="int64",
        enableProfiling="boolean", enableContentionProfiling="boolean", delayCacheUntilActive="boolean",
        leaderElection="v1alpha1.LeaderElectionConfiguration", clientConnection="v1alpha1.ClientConnectionConfiguration",
        profiles="[v1.KubeSchedulerProfile]", extenders="[v1.Extender]",
    ),
    "v1alpha1.LeaderElectionConfiguration": _struct(
        "leaderElect leaseDuration renewDeadline retryPeriod",
        leaderElect="boolean", leaseDuration="string", renewDeadline="string", retryPeriod="string",
        resourceLock="string", resourceName="string", resourceNamespace="string",
    ),
    "v1alpha1.ClientConnectionConfiguration": _struct(
        kubeconfig="string", acceptContentTypes="string", contentType="string", qps="double", burst="int32"
    ),
    "v1.KubeSchedulerProfile": _struct(
        "schedulerName percentageOfNodesToScore",
        schedulerName="string", percentageOfNodesToScore="int32", plugins="v1.Plugins", pluginConfig="[v1.PluginConfig]",
    ),
    "v1.Plugins": {"f": dict.fromkeys(("multiPoint", *POINTS, *GROUP_POINTS), "v1.PluginSet")},
    "v1.PluginSet": _struct(enabled="[v1.Plugin]", disabled="[v1.Plugin]"),
    "v1.Plugin": _struct(name="string", weight="int32"),
    "v1.PluginConfig": _struct(name="string", args="raw"),
    "v1.Extender": _struct(
        "httpTimeout",
        urlPrefix="string", filterVerb="string", preemptVerb="string", prioritizeVerb="string", bindVerb="string",
        weight="int64", enableHTTPS="boolean", tlsConfig="v1.ExtenderTLSConfig", httpTimeout="string",
        nodeCacheCapable="boolean", managedResources="[v1.ExtenderManagedResource]", ignorable="boolean",
    ),
    "v1.ExtenderManagedResource": _struct(name="string", ignoredByScheduler="boolean"),
    "v1.ExtenderTLSConfig": _struct(
        insecure="boolean", serverName="string", certFile="string", keyFile="string", caFile="string",
        certData="bytes", keyData="bytes", caData="bytes",
    ),
    "v1.DefaultPreemptionArgs": _kind(
        "minCandidateNodesPercentage minCandidateNodesAbsolute",
        minCandidateNodesPercentage="int32", minCandidateNodesAbsolute="int32",
    ),
    "v1.DynamicResourcesArgs": _kind("filterTimeout bindingTimeout", filterTimeout="string", bindingTimeout="string"),
    "v1.InterPodAffinityArgs": _kind(
        "hardPodAffinityWeight", hardPodAffinityWeight="int32", ignorePreferredTermsOfExistingPods="boolean"
    ),
    "v1.NodeAffinityArgs": _kind(addedAffinity="core.v1.NodeAffinity"),
    "v1.NodeResourcesBalancedAllocationArgs": _kind(resources="[v1.ResourceSpec]"),
    "v1.NodeResourcesFitArgs": _kind(
        ignoredResources="[string]", ignoredResourceGroups="[string]", scoringStrategy="v1.ScoringStrategy"
    ),
    "v1.PodTopologySpreadArgs": _kind(defaultConstraints="[core.v1.TopologySpreadConstraint]", defaultingType="string"),
    "v1.VolumeBindingArgs": _kind("bindTimeoutSeconds", bindTimeoutSeconds="int64", shape="[v1.UtilizationShapePoint]"),
    "v1.ScoringStrategy": _struct(
        type="string", resources="[v1.ResourceSpec]", requestedToCapacityRatio="v1.RequestedToCapacityRatioParam"
    ),
    "v1.RequestedToCapacityRatioParam": _struct(shape="[v1.UtilizationShapePoint]"),
    "v1.ResourceSpec": _struct(name="string", weight="int64"),
    "v1.UtilizationShapePoint": _struct(utilization="int32", score="int32"),
}  # fmt: skip


@cache
def _types() -> Types:
    from apiserver.objects.kinds.schemas import load_types  # noqa: PLC0415 - the kinds are slow to load

    return Types(load_types(DEFAULT_VERSION) | _TABLE)


def decode_strictly(document: Any, kind: str) -> Object:
    """Returns a copy of the document without apiVersion and kind, and without nulls and zero values.

    Raises:
        PluginError: The document is of another kind or version, has unknown fields, or has values of a wrong type.
    """
    if not isinstance(document, dict):
        raise PluginError(f"expected a mapping, got {type(document).__name__}")
    for field, expected in (("kind", kind), ("apiVersion", API_VERSION)):
        if document.get(field) != expected:
            raise PluginError(f"{field} must be {expected}")
    try:
        decoded: Object = deep_copy(document)
        unknown = decode_typed(decoded, _types().get(f"v1.{kind}"))
    except (DecodeError, TypeError) as cause:
        raise PluginError(str(cause)) from None
    if unknown:
        raise PluginError("strict decoding error: " + ", ".join(f'unknown field "{path}"' for path in sorted(unknown)))
    return {field: value for field, value in decoded.items() if field not in ("apiVersion", "kind")}


def parse_duration_s(duration: str, path: str) -> float:
    """Parses the value of a field of type metav1.Duration. Raises PluginError."""
    seconds = parse_duration(duration)
    if seconds is None:
        raise PluginError(_describe([invalid(path, duration, "must be a duration, such as 5s")]))
    return seconds


def raise_field_errors(causes: Causes) -> None:
    """Raises PluginError with all field errors, if there are any."""
    if message := _describe(causes):
        raise PluginError(message)


def _describe(causes: Causes) -> str:
    messages = [f"{cause.field}: {cause.message}" for cause in causes]
    return f"[{', '.join(messages)}]" if len(messages) > 1 else "".join(messages)
