"""Validation, defaults and table rows of StatefulSet (apps/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, defaults, find, rows, validation

test_validation = validation("""
StatefulSet
spec.podManagementPolicy = "Odd"
spec.updateStrategy = {"type": "OnDelete", "rollingUpdate": {"partition": 1}}
> spec.podManagementPolicy: Invalid value: "Odd": must be 'OrderedReady' or 'Parallel'
> spec.updateStrategy.rollingUpdate: Invalid value: {"partition":1}: only allowed for updateStrategy 'RollingUpdate'

StatefulSet
spec.updateStrategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": -1, "maxUnavailable": 0}}
> spec.updateStrategy.rollingUpdate.partition: Invalid value: -1: must be greater than or equal to 0
> spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0

StatefulSet
spec.updateStrategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "101%"}}
> spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: "101%": must not be greater than 100%

StatefulSet
spec.template.spec.containers.0.volumeMounts = [{"name": "www", "mountPath": "/www"}]
spec.volumeClaimTemplates = [{"metadata": {"name": "www"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}]

StatefulSet
then spec.serviceName = "other"
> spec.serviceName: Invalid value: "other": field is immutable

StatefulSet
then spec.replicas = 3
then spec.minReadySeconds = 3

StatefulSet
spec.template.spec.containers = [{}]
> spec.template.spec.containers[0].name: Required value
> spec.template.spec.containers[0].image: Required value

StatefulSet
spec.serviceName = "Odd"
spec.template.spec.hostname = "the controller replaces it"
spec.template.spec.containers = [{"name": "a", "image": "i", "volumeMounts": [{"name": "data", "mountPath": "/d"}, {"name": "x", "mountPath": "/x"}]}]
spec.volumeClaimTemplates = [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]
> spec.volumeClaimTemplates[0].spec.resources[storage]: Required value
> spec.serviceName: Invalid value: "Odd": a lowercase RFC 1123 label must consist of lower case alphanumeric cha…
> spec.template.spec.containers[0].volumeMounts[1].name: Not found: "x"
""")

test_accepted = accepted("""
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: nginx
  replicas: 2
  selector: {matchLabels: {app: nginx}}
  template:
    metadata: {labels: {app: nginx}}
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: nginx
        image: registry.k8s.io/nginx-slim:0.24
        ports: [{containerPort: 80, name: web}]
        volumeMounts: [{name: www, mountPath: /usr/share/nginx/html}]
  volumeClaimTemplates:
  - metadata: {name: www}
    spec: {accessModes: [ReadWriteOnce], storageClassName: my-storage-class, resources: {requests: {storage: 1Gi}}}
""")

test_defaults = defaults(
    "apps/v1 statefulsets",
    (
        "spec.updateStrategy",
        {"type": "RollingUpdate", "rollingUpdate": {}},
        {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
    ),
    ("spec.updateStrategy", {"type": "OnDelete"}, {"type": "OnDelete"}),
    (
        "spec.persistentVolumeClaimRetentionPolicy",
        {"whenDeleted": "Delete"},
        {"whenDeleted": "Delete", "whenScaled": "Retain"},
    ),
)

test_rows = rows(
    "apps/v1 statefulsets",
    ({"spec": {"replicas": 3}, "status": {"readyReplicas": 2}}, ["x", "2/3", "5m"]),
)


def test_claim_templates_and_the_history_limit_get_warnings_on_every_write():
    claim = {"spec": {"resources": {"requests": {"storage": "100m"}}}}
    spec = {"volumeClaimTemplates": [claim], "revisionHistoryLimit": -1}
    stateful_set, warn = {"metadata": {"name": "x", "generation": 1}, "spec": spec}, find("apps/v1 statefulsets").warn
    assert warn is not None
    assert [warning.partition(":")[0] for warning in warn(stateful_set, None)] == [
        "spec.volumeClaimTemplates[0].resources.requests[storage]",
        "spec.revisionHistoryLimit",
    ]
    assert [warning.partition(":")[0] for warning in warn(stateful_set, stateful_set)] == [
        "spec.volumeClaimTemplates[0].Spec.resources.requests[storage]",
        "spec.revisionHistoryLimit",
    ]
