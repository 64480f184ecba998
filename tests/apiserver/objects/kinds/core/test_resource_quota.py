"""Validation and table rows of ResourceQuota (v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, rows, validation

test_validation = validation("""
ResourceQuota
spec.hard = {"cpu": "1", "nothing": "1", "count/pods": "1.5", "pods": "1.5"}
> spec.hard[nothing]: Invalid value: "nothing": must be a standard resource type or fully qualified
> spec.hard[nothing]: Invalid value: "nothing": must be a standard resource for quota
> spec.hard[count/pods]: Invalid value: "1500m": must be an integer
> spec.hard[pods]: Invalid value: "1500m": must be an integer

ResourceQuota
spec.hard = {"pods": "1"}
then spec.scopes = ["BestEffort"]
> spec.scopes: Invalid value: ["BestEffort"]: field is immutable

ResourceQuota
then status = {"hard": {"pods": "-1"}}
> status.hard[pods]: Invalid value: "-1": must be greater than or equal to 0

ResourceQuota
spec.scopeSelector = {"matchExpressions": [{"scopeName": "Terminating", "operator": "DoesNotExist"}]}
> spec.scopeSelector.matchExpressions.operator: Invalid value: "DoesNotExist": must be 'Exists' when scope is an…

ResourceQuota
spec = {"hard": {"pods": "1", "requests.cpu": "1", "configmaps": "1", "count/jobs.batch": "1"}, "scopes": ["BestEffort"]}
> spec.scopes: Invalid value: ["BestEffort"]: unsupported scope applied to resource
> spec.scopes: Invalid value: ["BestEffort"]: unsupported scope applied to resource

ResourceQuota
spec = {"hard": {"persistentvolumeclaims": "1"}, "scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "Exists"}, {"scopeName": "VolumeAttributesClass", "operator": "Exists"}]}}
> spec.scopeSelector.matchExpressions: Invalid value: {"MatchExpressions":[{"ScopeName":"PriorityClass","Operator":"Exists","Values":null},{"ScopeName":"VolumeAttributesClass","Operator":"Exists","Values":null}]}: unsupported scope applied to resource

ResourceQuota
spec.hard = {"pods": "1"}
spec.scopeSelector = {"matchExpressions": [{"scopeName": "BestEffort", "operator": "Exists"}, {"scopeName": "NotBestEffort", "operator": "Exists"}]}
> spec.scopeSelector.matchExpressions: Invalid value: null: conflicting scopes
""")


test_accepted = accepted("""
apiVersion: v1
kind: ResourceQuota
metadata: {name: q}
spec: {hard: {requests.cpu: "1", limits.memory: 2Gi, requests.nvidia.com/gpu: 4, count/deployments.apps: "2", gold.storageclass.storage.k8s.io/requests.storage: 500Gi, persistentvolumeclaims: "4", services.loadbalancers: "2", requests.ephemeral-storage: 2Gi, hugepages-2Mi: 4Mi, pods: "10", configmaps: "10"}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: high}
spec: {hard: {requests.cpu: "1", limits.memory: 2Gi, requests.nvidia.com/gpu: 4, pods: "10"}, scopeSelector: {matchExpressions: [{operator: In, scopeName: PriorityClass, values: [high]}]}}
""")


test_rows = rows(
    "v1 resourcequotas",
    (
        {"status": {"hard": {"pods": "10", "limits.cpu": "2", "cpu": "1"}, "used": {"pods": "3"}}},
        ["x", "cpu: 0/1, pods: 3/10", "limits.cpu: 0/2", "5m"],
    ),
)
