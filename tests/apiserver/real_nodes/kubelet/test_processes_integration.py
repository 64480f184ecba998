"""Pods that run real processes: API server, kubelet and each container runtime together."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from apiserver.client import Client, LoopClock, Object
from apiserver.diagnosis.loading import diagnose_object
from apiserver.real_nodes.kubelet import Kubelet, NodeIdentity
from apiserver.real_nodes.node_host import open_node_host
from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.node_network import NamespacesRejectedError
from apiserver.real_nodes.runtimes.requirements import missing_packages
from tests.apiserver.changes import until
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod
from tests.apiserver.real_nodes.runtimes.containers import write_busybox

pytestmark = pytest.mark.usefixtures("default_version")

SERVER = """
trap exit TERM
read GREETING < /etc/shop/greeting
echo "$POD says $GREETING"
printf leaving > /dev/termination-log
mkdir /www; echo "$GREETING" > /www/index.html
busybox httpd -p 80 -h /www
mkfifo /end; busybox cat /end & wait
"""


@pytest.fixture(params=["process", "cri"])
async def kubelet(api, request, monkeypatch) -> AsyncIterator[Kubelet]:
    """A node that runs processes, with the system clock."""
    if request.param == "cri" and (missing := missing_packages("cri")):
        pytest.skip(f"not installed: {' '.join(missing)}")
    directory = Path(tempfile.mkdtemp(prefix="kvcluster-test-"))
    monkeypatch.setenv("XDG_DATA_HOME", str(directory))
    if request.param == "cri":
        write_busybox(directory / "web.tar", "web:1")
        ImageArchives().add(directory / "web.tar")
    async with AsyncExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        try:
            machine = await stack.enter_async_context(open_node_host(request.param))
        except NamespacesRejectedError as rejected:
            pytest.skip(f"the host forbids namespaces: {rejected}")
        address = await stack.enter_async_context(machine.network.node_address())
        runtime = await stack.enter_async_context(machine.open_runtime("n1", address))
        kubelet = Kubelet(Client(api), runtime, NodeIdentity("n1", address), directory / "n1", LoopClock())
        task = asyncio.create_task(kubelet.run())
        yield kubelet
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def find(client: Client, condition: Callable[[Object], object], resource: str = "pods") -> Object:
    """Waits until one of the objects meets the condition, and returns it."""
    return await until(client, resource, lambda objects: next(filter(condition, objects), None), "default")


def container_status(pod: Object) -> Object:
    """Returns the status of the pod's container."""
    found: Object = pod.get("status", {}).get("containerStatuses", [{}])[0]
    return found


@pytest.mark.skipif(shutil.which("busybox") is None, reason="busybox-static is not installed")
async def test_a_web_server_becomes_ready_is_restarted_and_is_deleted(api, client, kubelet):
    await client.create(
        "configmaps", {"metadata": {"name": "shop", "namespace": "default"}, "data": {"greeting": "hello"}}
    )
    web = {
        "command": ["sh", "-c", SERVER],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "readinessProbe": {"httpGet": {"port": 80, "path": "/index.html"}},
        "volumeMounts": [{"name": "shop", "mountPath": "/etc/shop"}],
    }
    volume = {"name": "shop", "configMap": {"name": "shop"}}
    await client.create("pods", bound_pod(container=web, volumes=[volume]))

    status = container_status(await find(client, lambda pod: container_status(pod).get("ready")))
    name, _ = await kubelet.runtime.version()
    id, log_file = kubelet.find_pod("default", "shop").find_run("web")
    assert (status["containerID"], "shop says hello" in log_file.read_text()) == (f"{name}://{id}", True)
    stopper = await kubelet.runtime.exec(id, ["sh", "-c", "echo > /end"])
    await stopper.wait()
    await stopper.close()
    restarted = container_status(
        await find(client, lambda pod: container_status(pod)["restartCount"] == 1 and container_status(pod)["ready"])
    )
    assert restarted["lastState"]["terminated"]["message"] == "leaving"
    await client.delete("pods", "shop", "default")
    await until(client, "pods", lambda pods: not pods)
    assert await kubelet.runtime.list_sandboxes() == []


async def test_a_missing_binary_is_a_start_error(client, kubelet):
    await client.create("pods", bound_pod(container={"command": ["wbe"]}, restartPolicy="Never"))
    failed = await find(client, lambda event: event["reason"] == "Failed", "events")
    assert "wbe" in failed["message"]
    ended = await find(client, lambda pod: pod["status"].get("phase") == "Failed")
    assert container_status(ended)["state"]["terminated"]["reason"] == "StartError"
    (problem,) = (await diagnose_object(client, "Pod", ended)).problems
    assert problem.detail == 'cannot run "wbe": executable file not found in $PATH'


IS_PROTECTED = "while read -r _ _ _ _ path flags _; do case $path:$flags in /proc/sys:ro,*) echo protected;; esac; done"


async def test_only_privileged_containers_can_change_the_settings_of_the_kernel(client, kubelet):
    """The sysctls are host-wide if root has started the cluster."""
    for name, context in (("plain", {}), ("privileged", {"privileged": True})):
        web = {"command": ["sh", "-c", f"{IS_PROTECTED} < /proc/self/mountinfo"], "securityContext": context}
        await client.create("pods", bound_pod(name, web, restartPolicy="Never"))
        await find(
            client, lambda pod, name=name: pod["metadata"]["name"] == name and pod["status"].get("phase") == "Succeeded"
        )
    printed = [kubelet.find_pod("default", name).find_run("web")[1].read_text() for name in ("plain", "privileged")]
    runtime, _ = await kubelet.runtime.version()
    assert ["protected" in text for text in printed] == [True, runtime == "process"]
