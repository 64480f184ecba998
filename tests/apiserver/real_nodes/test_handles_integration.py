"""A test reaches into the pods of real nodes, fails and drains those nodes, and gets the pods' logs in its report."""

import sys
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.failures.container_logs import describe_outputs, read_outputs
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S


def test_exec_port_forward_the_report_and_the_node_handle():
    command = ["sh", "-c", f"echo ERROR no ledger; exec {sys.executable} -S -m http.server 8080"]
    main = container(command=command, readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 1})
    with LocalCluster(runtime="process", nodes=2) as kube:
        kube.apply(pod("web", containers=[main], nodeName="node-0", terminationGracePeriodSeconds=0))
        kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
        assert kube.exec("web", ["cat"], input="hello", timeout_s=WAIT_S).stdout == "hello"
        with kube.port_forward("web", 8080) as port, urlopen(f"http://127.0.0.1:{port}", timeout=WAIT_S) as response:
            assert response.status == 200
        outputs = thread_of(kube).run(lambda: read_outputs(backend_of(kube).client()))
        assert "    ERROR no ledger" in describe_outputs(outputs)

        kube.node("node-0").drain(force=True, timeout_s=WAIT_S)
        assert kube.get("pod/web") is None
        node = kube.node("node-1")
        node.fail()
        assert repr(node) == "<node node-1, failed>"
        node.recover()
        kube.apply(pod("next", containers=[container(command=["sleep", "1000"])], nodeName="node-1"))
        kube.wait("pod/next", "Ready", timeout_s=WAIT_S)
        with pytest.raises(RuntimeError, match="`pressure` needs a simulated node"):
            node.pressure()
