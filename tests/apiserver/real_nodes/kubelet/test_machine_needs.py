"""Which hostPaths and ports get the warning that a node is not a machine."""

from pathlib import PurePosixPath

import pytest

from apiserver.real_nodes.kubelet.machine_needs import list_unmet_needs
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod


@pytest.mark.parametrize(
    ("path", "sub_path", "warnings"),
    [
        ("//proc/", "", 1),
        ("/sys/fs/cgroup", "", 1),
        ("/var/log", "", 1),
        ("/", "", 1),
        ("/", "data", 0),
        ("/var/log/shop", "", 0),
        ("/system", "", 0),
        ("/sys/class/net", "", 0),  # in the extra mount
    ],
)
def test_host_paths(path, sub_path, warnings):
    mount = {"name": "host", "mountPath": "/host", "subPath": sub_path}
    pod = bound_pod(container={"volumeMounts": [mount]}, volumes=[{"name": "host", "hostPath": {"path": path}}])
    assert len(list(list_unmet_needs(pod, [], [PurePosixPath("/sys/class")]))) == warnings


@pytest.mark.parametrize(("host_network", "port", "warnings"), [(True, 80, 1), (True, 81, 0), (False, 80, 0)])
def test_ports(host_network, port, warnings):
    first = bound_pod("first", {"ports": [{"hostPort": 80}]}, hostNetwork=host_network, nodeName="n2")
    second = bound_pod("second", {"ports": [{"hostPort": port}]}, hostNetwork=host_network)
    assert len(list(list_unmet_needs(second, [first], []))) == warnings
