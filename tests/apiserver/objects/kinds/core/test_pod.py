"""Validation, warnings, QoS classes and field selectors of Pod (v1)."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.objects.meta import deep_copy, parse_field_selector
from tests.apiserver.objects.kinds.cases import accepted, create, find, validation, warnings

CONTAINER = {"name": "c", "image": "nginx"}
POD = {"metadata": {}, "spec": {"containers": [CONTAINER]}}


def _pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "x"}, "spec": {"containers": [CONTAINER], **spec}}


def _with_container(**more: Any) -> dict[str, Any]:
    return _pod(containers=[{**CONTAINER, **more}])


def _created(**spec: Any) -> dict[str, Any]:
    """Returns a pod with the labels app=web and rev=2, after the hooks of a create request."""
    pod = _pod(containers=[dict(CONTAINER)], **spec)
    pod["metadata"]["labels"] = {"app": "web", "rev": "2"}
    pods = find("v1 pods")
    pods.defaults(pod)
    pods.prepare_create(pod)
    return pod


test_validation = validation("""
Pod minimal

Pod rich

Pod minimal
metadata.annotations = {"kubernetes.io/config.mirror": "a"}
> metadata.annotations[kubernetes.io/config.mirror]: Invalid value: "a": must set spec.nodeName if mirror pod annotation is set

Pod minimal
spec.ephemeralContainers = [{"name": "e", "image": "i"}]
> spec.ephemeralContainers: Forbidden: cannot be set on create

Pod minimal
spec.schedulingGates = [{"name": "a"}, {"name": "a"}]
spec.nodeName = "n"
> spec.schedulingGates[1]: Duplicate value: "a"
> spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared

Pod minimal
spec.schedulerName = "Not/A name"

Pod minimal
spec.runtimeClassName = ""
> spec.runtimeClassName: Invalid value: "": a lowercase RFC 1123 subdomain must consist of lower case alphanumer…

Pod minimal
spec.containers.0.envFrom = [{"configMapRef": {"name": "a-"}}]
spec.containers.0.env = [{"name": "a", "valueFrom": {"fieldRef": {"fieldPath": "spec.host"}}}, {"name": "b", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name['a']"}}}]
> spec.containers[0].env[1].valueFrom.fieldRef.fieldPath: Invalid value: "metadata.name['a']": error converting fieldPath: field label does not support subscript: metadata.name['a']

Pod minimal
spec.containers.0.resources = {"limits": {"cpu": "1", "hugepages-2Mi": "3Mi"}}
> spec.containers[0].resources.limits[hugepages-2Mi]: Invalid value: "3Mi": 3Mi is not positive integer multiple of hugepages-2Mi
> spec.containers[0].resources.requests[hugepages-2Mi]: Invalid value: "3Mi": 3Mi is not positive integer multiple of hugepages-2Mi

Pod minimal
spec.hostPID = true
spec.shareProcessNamespace = true
spec.hostUsers = false
> spec.shareProcessNamespace: Invalid value: true: ShareProcessNamespace and HostPID cannot both be enabled
> spec.HostPID: Forbidden: when `hostUsers` is false

Pod minimal
spec.hostNetwork = true
spec.initContainers = [{"name": "i", "image": "i", "ports": [{"containerPort": 80, "hostPort": 81}]}]
spec.securityContext = {"sysctls": [{"name": "net/core/somaxconn", "value": "1"}]}
> spec.securityContext.sysctls[0].name: Invalid value: "net/core/somaxconn": may not be specified when 'hostNetwork' is true

Pod minimal
spec.volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
spec.containers.0.volumeMounts = [{"name": "v", "mountPath": "/a"}]
spec.containers.0.volumeDevices = [{"name": "v", "devicePath": "/a"}]
> spec.containers[0].volumeMounts[0].name: Invalid value: "v": must not already exist in volumeDevices
> spec.containers[0].volumeMounts[0].mountPath: Invalid value: "/a": must not already exist as a path in volumeDevices
> spec.containers[0].volumeDevices[0].name: Invalid value: "v": must not already exist in volumeMounts
> spec.containers[0].volumeDevices[0].devicePath: Invalid value: "/a": must not already exist as a path in volumeMounts

Pod minimal
metadata.name = "p"
spec.volumes = [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}}}}, {"name": "w", "persistentVolumeClaim": {"claimName": "p-v"}}]
> spec.volumes[1].persistentVolumeClaim.claimName: Invalid value: "p-v": must not reference a PVC that gets created for an ephemeral volume

Pod minimal
metadata.annotations = {"seccomp.security.alpha.kubernetes.io/pod": "localhost/a"}
spec.securityContext = {"seccompProfile": {"type": "Localhost", "localhostProfile": "b"}}
> spec.securityContext.seccompProfile.localhostProfile: Forbidden: seccomp profile in annotation and field must match

Pod minimal
spec.containers.0.name = "c"
metadata.annotations = {"container.apparmor.security.beta.kubernetes.io/c": "unconfined"}
spec.containers.0.securityContext = {"appArmorProfile": {"type": "RuntimeDefault"}}
> spec.containers[0].securityContext.appArmorProfile.type: Forbidden: apparmor type in annotation and field must match

Pod minimal
spec.volumes = [{"name": "v", "gcePersistentDisk": {"pdName": "a", "partition": 256}}, {"name": "w", "configMap": {"name": "a", "items": [{"key": "a", "path": ".."}]}}]
> spec.volumes[0].persistentDisk.partition: Invalid value: 256: must be between 1 and 255, inclusive
> spec.volumes[1].configMap.items[0].path: Invalid value: "..": must not contain '..'
> spec.volumes[1].configMap.items[0].path: Invalid value: "..": must not start with '..'

Pod minimal
spec.topologySpreadConstraints = [{"maxSkew": 1, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"}, {"maxSkew": 2, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"}, {"maxSkew": 3, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"}]
> spec.topologySpreadConstraints[0].{topologyKey, whenUnsatisfiable}: Duplicate value: "{a, DoNotSchedule}"
> spec.topologySpreadConstraints[1].{topologyKey, whenUnsatisfiable}: Duplicate value: "{a, DoNotSchedule}"
""")


test_accepted = accepted("""
apiVersion: v1
kind: Pod
metadata: {name: full, annotations: {container.apparmor.security.beta.kubernetes.io/c: runtime/default}}
spec:
  hostname: h
  subdomain: s
  setHostnameAsFQDN: true
  shareProcessNamespace: true
  runtimeClassName: null
  enableServiceLinks: false
  automountServiceAccountToken: false
  dnsPolicy: None
  dnsConfig: {nameservers: [1.1.1.1], searches: [ns1.svc.cluster.local, my.dns.search.suffix, _udp.x], options: [{name: ndots, value: "2"}, {name: edns0}]}
  hostAliases: [{ip: 127.0.0.1, hostnames: [foo.local]}]
  readinessGates: [{conditionType: www.example.com/feature-1}]
  securityContext: {runAsUser: 1000, runAsGroup: 3000, fsGroup: 2000, supplementalGroups: [1], fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}, sysctls: [{name: kernel.shm_rmid_forced, value: "0"}, {name: net.ipv4.ip_unprivileged_port_start, value: "0"}], seLinuxOptions: {level: "s0:c123,c456"}}
  topologySpreadConstraints: [{maxSkew: 1, minDomains: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, matchLabelKeys: [pod-template-hash], nodeAffinityPolicy: Honor, nodeTaintsPolicy: Ignore}]
  tolerations: [{operator: Exists}, {key: a, operator: Equal, value: b, effect: NoSchedule}, {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 6000}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [a, b]}], matchFields: [{key: metadata.name, operator: NotIn, values: [n]}]}]}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: x, operator: Gt, values: ["3"]}]}}]
    podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {matchExpressions: [{key: security, operator: In, values: [S1]}]}, topologyKey: topology.kubernetes.io/zone, namespaces: [default], namespaceSelector: {}}]}
    podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {labelSelector: {matchLabels: {a: b}}, topologyKey: kubernetes.io/hostname, mismatchLabelKeys: [x]}}]}
  initContainers:
  - {name: sidecar, image: x, restartPolicy: Always, startupProbe: {httpGet: {path: /, port: 80}}}
  - {name: init, image: x, resources: {limits: {cpu: 1}}}
  containers:
  - name: c
    image: "nginx:1.27@sha256:0000000000000000000000000000000000000000000000000000000000000000"
    ports: [{name: http, containerPort: 80, hostPort: 8080}, {containerPort: 53, protocol: UDP}]
    envFrom: [{configMapRef: {name: cm}, prefix: P_}, {secretRef: {name: s, optional: true}}]
    env:
    - {name: A, value: b}
    - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: LBL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
    - {name: LIM, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
    - {name: CM, valueFrom: {configMapKeyRef: {name: cm, key: k}}}
    - {name: my.dotted-name, value: x}
    resources: {limits: {cpu: 500m, memory: 128Mi, ephemeral-storage: 1Gi, hugepages-2Mi: 100Mi, example.com/foo: 1}, requests: {cpu: 250m}}
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}, {resourceName: memory, restartPolicy: RestartContainer}]
    livenessProbe: {grpc: {port: 2379}, initialDelaySeconds: 10}
    readinessProbe: {exec: {command: [cat, /tmp/healthy]}, periodSeconds: 5}
    startupProbe: {httpGet: {path: /healthz, port: http, httpHeaders: [{name: X-A, value: b}]}, failureThreshold: 30, terminationGracePeriodSeconds: 60}
    lifecycle: {postStart: {exec: {command: [x]}}, preStop: {sleep: {seconds: 5}}}
    securityContext: {capabilities: {add: [NET_ADMIN], drop: [ALL]}, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, procMount: Default}
    volumeMounts:
    - {name: e, mountPath: /cache, subPath: a/b}
    - {name: e, mountPath: /cache2, subPathExpr: $(A), readOnly: true, recursiveReadOnly: IfPossible}
    - {name: pj, mountPath: /p, mountPropagation: HostToContainer}
    volumeDevices: [{name: blk, devicePath: /dev/xvda}]
  volumes:
  - {name: e, emptyDir: {medium: Memory, sizeLimit: 500Mi}}
  - {name: blk, persistentVolumeClaim: {claimName: c}}
  - {name: hp, hostPath: {path: /data, type: DirectoryOrCreate}}
  - {name: n, nfs: {server: my-nfs, path: /vol, readOnly: true}}
  - {name: cs, csi: {driver: secrets-store.csi.k8s.io, readOnly: true, volumeAttributes: {a: b}}}
  - {name: img, image: {reference: quay.io/x:v1, pullPolicy: IfNotPresent}}
  - {name: eph, ephemeral: {volumeClaimTemplate: {metadata: {labels: {t: v}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
  - name: pj
    projected:
      defaultMode: 0400
      sources:
      - {secret: {name: mysecret, items: [{key: username, path: my-group/my-username, mode: 511}]}}
      - {downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}, {path: cpu_limit, resourceFieldRef: {containerName: c, resource: limits.cpu}}]}}
      - {configMap: {name: myconfigmap}}
      - {serviceAccountToken: {path: token, expirationSeconds: 7200, audience: vault}}
---
apiVersion: v1
kind: Pod
metadata: {name: dra}
spec: {resourceClaims: [{name: gpu, resourceClaimTemplateName: t}], containers: [{name: c, image: i, resources: {claims: [{name: gpu}]}}]}
""")


test_warnings = warnings(
    "v1 pods",
    (_pod(), []),
    (
        _pod(nodeSelector={"beta.kubernetes.io/os": "linux"}),
        ['spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead'],
    ),
    (
        _pod(
            affinity={
                "nodeAffinity": {
                    "requiredDuringSchedulingIgnoredDuringExecution": {
                        "nodeSelectorTerms": [
                            {"matchExpressions": [{"key": "beta.kubernetes.io/arch", "operator": "Exists"}]}
                        ]
                    }
                }
            }
        ),
        [
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]."
            "matchExpressions[0].key: beta.kubernetes.io/arch is deprecated since v1.14; "
            'use "kubernetes.io/arch" instead'
        ],
    ),
    (
        _pod(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "z"}]}}),
        [
            "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector: "
            "a null labelSelector results in matching no pod"
        ],
    ),
    (
        _with_container(
            env=[{"name": "A", "value": "1"}, {"name": "A", "value": "2"}, {"name": "A", "value": "$(A)3"}]
        ),
        ['spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply'],
    ),
    (
        _with_container(
            ports=[{"containerPort": 80, "protocol": "TCP"}, {"containerPort": 80, "protocol": "TCP", "name": "web"}]
        ),
        ["spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]"],
    ),
    (
        _with_container(resources={"limits": {"memory": "1500m"}}),
        ['spec.containers[0].resources.limits[memory]: fractional byte value "1500m" is invalid, must be an integer'],
    ),
    (
        _pod(volumes=[{"name": "v", "gitRepo": {"repository": "r"}}]),
        ["spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+"],
    ),
    (
        _pod(imagePullSecrets=[{"name": "a"}, {"name": "a"}, {}]),
        [
            'spec.imagePullSecrets[1].name: duplicate name "a"',
            'spec.imagePullSecrets[2].name: invalid empty name ""',
        ],
    ),
    (
        _pod(terminationGracePeriodSeconds=-1),
        ["spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"],
    ),
    (
        {"metadata": {"name": "a.b"}, "spec": {}},
        [
            "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is "
            "recommended: [must not contain dots]"
        ],
    ),
)


def test_spec_and_status_are_updated_separately():
    pods = find("v1 pods")
    old = create(pods, POD)
    main = deep_copy(old)
    main["status"] = {"phase": "Failed"}
    pods.prepare_update(main, old)
    assert main["status"] == old["status"]
    status = deep_copy(old)
    status["status"] = {"phase": "Running"}
    status["spec"] = {"containers": []}
    status["metadata"]["labels"] = {"a": "b"}
    status["metadata"]["ownerReferences"] = [{"uid": "1"}]
    pods.prepare_status_update(status, old)
    assert status["spec"] == old["spec"]
    assert status["status"] == {"phase": "Running", "qosClass": "BestEffort"}
    assert status["metadata"] == {**old["metadata"], "labels": {"a": "b"}}


@pytest.mark.parametrize(
    ("resources", "qos"),
    [
        ([{}], "BestEffort"),
        ([{"requests": {"cpu": "0"}}], "BestEffort"),
        ([{"requests": {"cpu": "1"}}], "Burstable"),
        ([{"limits": {"cpu": "1", "memory": "1Gi"}}], "Guaranteed"),
        ([{"limits": {"cpu": "1", "memory": "1Gi"}}, {}], "Burstable"),
        ([{"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}], "Burstable"),
        ([{"limits": {"nvidia.com/gpu": "1"}, "requests": {"nvidia.com/gpu": "1"}}], "BestEffort"),
    ],
)
def test_qos_classes(resources: list[dict[str, Any]], qos: str):
    containers = [{"name": f"c{n}", "image": "i", "resources": given} for n, given in enumerate(resources)]
    assert create(find("v1 pods"), {"metadata": {}, "spec": {"containers": containers}})["status"]["qosClass"] == qos


def test_field_selectors():
    pods = find("v1 pods")
    pod = create(pods, {"metadata": {"name": "p"}, "spec": {**POD["spec"], "nodeName": "n1"}})
    assert pods.bind_field_selector(parse_field_selector("spec.nodeName=n1,status.phase!=Failed,metadata.name=p"))(pod)
    assert pods.bind_field_selector(parse_field_selector("spec.hostNetwork=false,status.podIP="))(pod)
    assert not pods.bind_field_selector(parse_field_selector("spec.restartPolicy=Never"))(pod)
    with pytest.raises(StatusError, match="field label not supported: spec.foo"):
        pods.bind_field_selector(parse_field_selector("spec.foo=x"))


def test_qos_class_of_pod_level_resources():
    both = {"cpu": "1", "memory": "1Gi"}
    assert _created(resources={"requests": both, "limits": both})["status"]["qosClass"] == "Guaranteed"
    assert _created(resources={"limits": {"cpu": "1"}})["status"]["qosClass"] == "Burstable"
    assert _created(resources={})["status"]["qosClass"] == "BestEffort"


def test_match_label_keys_become_expressions_with_the_pods_labels():
    term = {
        "topologyKey": "zone",
        "labelSelector": {"matchLabels": {"app": "web"}},
        "matchLabelKeys": ["rev", "absent"],
        "mismatchLabelKeys": ["app"],
    }
    spread = {"topologyKey": "zone", "labelSelector": {}, "matchLabelKeys": ["rev"]}
    pod = _created(
        affinity={"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": term}]}},
        topologySpreadConstraints=[spread, {"topologyKey": "zone", "matchLabelKeys": ["rev"]}],
    )
    assert term["labelSelector"] == {
        "matchLabels": {"app": "web"},
        "matchExpressions": [
            {"key": "rev", "operator": "In", "values": ["2"]},
            {"key": "app", "operator": "NotIn", "values": ["web"]},
        ],
    }
    first, second = pod["spec"]["topologySpreadConstraints"]
    assert first["labelSelector"]["matchExpressions"] == [{"key": "rev", "operator": "In", "values": ["2"]}]
    assert "labelSelector" not in second  # a missing selector matches nothing


@pytest.mark.parametrize(
    ("annotation", "profile"),
    [
        ("runtime/default", {"type": "RuntimeDefault"}),
        ("unconfined", {"type": "Unconfined"}),
        ("localhost/mine", {"type": "Localhost", "localhostProfile": "mine"}),
        ("nonsense", None),
    ],
)
def test_app_armor_annotations_become_fields(annotation: str, profile: dict[str, Any] | None):
    pod = _created()
    pod["metadata"]["annotations"] = {"container.apparmor.security.beta.kubernetes.io/c": annotation}
    find("v1 pods").prepare_create(pod)
    assert (pod["spec"]["containers"][0].get("securityContext") or {}).get("appArmorProfile") == profile


def test_number_of_warnings_about_equal_ports_is_limited():
    warn = find("v1 pods").warn
    assert warn is not None
    ports = [{"containerPort": 80, "protocol": "TCP"}] * 1000
    assert len(warn({"metadata": {"name": "x"}, **_with_container(ports=ports)}, None)) < 10_000
