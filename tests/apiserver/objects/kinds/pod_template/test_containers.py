"""Validation and defaults of containers."""

from __future__ import annotations

import pytest

from tests.apiserver.objects.kinds.cases import defaulted, defaults, find, validation

CONTAINER = {"name": "c", "image": "nginx:1"}

test_validation = validation("""
Pod minimal
spec.containers.0.name = "A_b"
> spec.containers[0].name: Invalid value: "A_b": a lowercase RFC 1123 label must consist of…

Pod minimal
spec.containers.0.image = " nginx"
> spec.containers[0].image: Invalid value: " nginx": must not have leading or trailing whitespace

Pod minimal
spec.containers.0.ports = [{"containerPort": 80, "name": "web"}, {"containerPort": 81, "name": "web"}]
> spec.containers[0].ports[1].name: Duplicate value: "web"

Pod minimal
spec.containers.0.ports = [{"containerPort": 80, "hostPort": 80}, {"containerPort": 81, "hostPort": 80}]
> spec.containers[0].ports[1].hostPort: Duplicate value: "TCP//80"

Pod minimal
spec.containers.0.ports = [{"containerPort": 80, "protocol": "ICMP"}]
> spec.containers[0].ports[0].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP"

Pod minimal
spec.hostNetwork = true
spec.containers.0.ports = [{"containerPort": 80, "hostPort": 81}]
> spec.containers[0].ports[0].hostPort: Invalid value: 81: must match `containerPort` when `hostNetwork` is true

Pod minimal
spec.initContainers = [{"name": "c", "image": "i", "livenessProbe": {"tcpSocket": {"port": 1}}}]
> spec.initContainers[0].name: Duplicate value: "c"
> spec.initContainers[0].livenessProbe: Forbidden: may not be set for init containers without restartPolicy=Always

Pod minimal
spec.initContainers = [{"name": "i", "image": "i", "restartPolicy": "Always", "livenessProbe": {"tcpSocket": {"port": 1}}}]

Pod minimal
spec.initContainers = [{"name": "a", "image": "i", "restartPolicy": "Always", "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]}, {"name": "b", "image": "i", "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]}]
> spec.initContainers[1].resizePolicy[0].restartPolicy: Invalid value: "RestartContainer": must not be set to 'RestartContainer' for non-sidecar initContainers

Pod minimal
spec.containers.0.resizePolicy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}, {"resourceName": "disk", "restartPolicy": "NotRequired"}]
spec.restartPolicy = "Never"
> spec.containers[0].resizePolicy: Invalid value: "RestartContainer": must be 'NotRequired' when pod `restartPolicy` is 'Never'
> spec.containers[0].resizePolicy: Unsupported value: "disk": supported values: "cpu", "memory"

Pod minimal
spec.volumes = [{"name": "v", "emptyDir": {}}]
spec.containers.0.volumeMounts = [{"name": "v", "mountPath": "/a"}, {"name": "v", "mountPath": "/a", "subPath": "/x", "mountPropagation": "Bidirectional"}]
> spec.containers[0].volumeMounts[1].mountPath: Invalid value: "/a": must be unique
> spec.containers[0].volumeMounts.subPath: Invalid value: "/x": must be a relative path
> spec.containers[0].volumeMounts.mountPropagation: Forbidden: Bidirectional mount propagation is available only to privileged containers

Pod minimal
spec.volumes = [{"name": "v", "emptyDir": {}}]
spec.containers.0.volumeDevices = [{"name": "v", "devicePath": "/dev/x"}, {"name": "w", "devicePath": ""}]
> spec.containers[0].volumeDevices[0].name: Invalid value: "v": can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode
> spec.containers[0].volumeDevices[1].name: Not found: "w"
> spec.containers[0].volumeDevices[1].devicePath: Required value
""")


test_defaults = defaults(
    "v1 pods",
    (
        "spec.containers",
        [{**CONTAINER, "resources": {"limits": {"cpu": "1", "memory": "100u"}}}],
        [
            {
                **CONTAINER,
                "imagePullPolicy": "IfNotPresent",
                "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File",
                "resources": {"limits": {"cpu": "1", "memory": "1m"}, "requests": {"cpu": "1", "memory": "1m"}},
            }
        ],
    ),
)


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ("registry:5000/a", "Always"),
        (f"a:latest@sha256:{'0' * 64}", "Always"),
        (f"a@sha256:{'0' * 64}", "IfNotPresent"),
        ("IMAGE", "IfNotPresent"),
        ("${IMAGE}", "IfNotPresent"),
    ],
)
def test_only_a_valid_name_with_the_tag_latest_is_always_pulled(image: str, policy: str):
    pod = defaulted("v1 pods", {"spec": {"containers": [{"image": image}]}})
    assert pod["spec"]["containers"][0]["imagePullPolicy"] == policy


def test_overlapping_files_and_port_names_cause_warnings():
    containers = [{"ports": [{"name": "p", "containerPort": number}]} for number in (80, 81)]
    volumes = [{"name": "v", "secret": {"secretName": "s", "items": [{"path": "a"}, {"path": "a/b"}]}}]
    pod = {"metadata": {"name": "x"}, "spec": {"containers": containers, "volumes": volumes}}
    assert find("v1 pods").warn(pod, None) == [
        'volume "v" (Secret "s"): overlapping paths: "a/b" with "a"',
        'spec.containers[1].ports[0]: duplicate port name "p" with spec.containers[0].ports[0], services and probes that '
        "select ports by name will use spec.containers[0].ports[0]",
    ]
