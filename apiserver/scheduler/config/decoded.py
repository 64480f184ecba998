"""The decoded configuration file and plugin arguments, for the type checker.

These types have only the fields that the scheduler reads by name. config_types.py has all fields, and decodes them.
"""

from typing import Any, TypedDict

from apiserver.objects import api


class Plugin(TypedDict, total=False):
    name: str
    weight: int


class PluginSet(TypedDict, total=False):
    enabled: list[Plugin]
    disabled: list[Plugin]


class PluginConfig(TypedDict, total=False):
    name: str
    args: Any


class Profile(TypedDict, total=False):
    schedulerName: str
    percentageOfNodesToScore: int
    plugins: dict[str, PluginSet]
    pluginConfig: list[PluginConfig]


class ManagedResource(TypedDict, total=False):
    name: str
    ignoredByScheduler: bool


class TlsConfig(TypedDict, total=False):
    insecure: bool
    serverName: str
    certFile: str
    keyFile: str
    caFile: str
    certData: str
    keyData: str
    caData: str


class Extender(TypedDict, total=False):
    urlPrefix: str
    filterVerb: str
    preemptVerb: str
    prioritizeVerb: str
    bindVerb: str
    weight: int
    enableHTTPS: bool
    tlsConfig: TlsConfig
    httpTimeout: str
    nodeCacheCapable: bool
    managedResources: list[ManagedResource]
    ignorable: bool


class LeaderElection(TypedDict, total=False):
    leaderElect: bool
    leaseDuration: str
    renewDeadline: str
    retryPeriod: str
    resourceLock: str
    resourceName: str
    resourceNamespace: str


class ClientConnection(TypedDict, total=False):
    burst: int


class Configuration(TypedDict, total=False):
    parallelism: int
    percentageOfNodesToScore: int
    podInitialBackoffSeconds: int
    podMaxBackoffSeconds: int
    leaderElection: LeaderElection
    clientConnection: ClientConnection
    profiles: list[Profile]
    extenders: list[Extender]


class ResourceSpec(TypedDict, total=False):
    name: str
    weight: int


class ShapePoint(TypedDict, total=False):
    utilization: int
    score: int


class RequestedToCapacityRatio(TypedDict, total=False):
    shape: list[ShapePoint]


class ScoringStrategy(TypedDict, total=False):
    type: str
    resources: list[ResourceSpec]
    requestedToCapacityRatio: RequestedToCapacityRatio


class NodeAffinityArgs(TypedDict, total=False):
    addedAffinity: api.NodeAffinity


class BalancedAllocationArgs(TypedDict, total=False):
    resources: list[ResourceSpec]


class NodeResourcesFitArgs(TypedDict, total=False):
    ignoredResources: list[str]
    ignoredResourceGroups: list[str]
    scoringStrategy: ScoringStrategy


class PodTopologySpreadArgs(TypedDict, total=False):
    defaultConstraints: list[api.TopologySpreadConstraint]
    defaultingType: str


class VolumeBindingArgs(TypedDict, total=False):
    bindTimeoutSeconds: int
    shape: list[ShapePoint]
