"""How to connect the Kubernetes clients for Python to the cluster of a test. Each test starts a pod and waits for it."""

from __future__ import annotations

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"containers": [{"name": "web", "image": "nginx"}]},
}


def test_kubernetes(kube):
    from kubernetes import client, config, watch

    core = client.CoreV1Api(config.new_client_from_config(str(kube.kubeconfig_path)))
    core.create_namespaced_pod("default", POD)
    for event in watch.Watch().stream(core.list_namespaced_pod, "default"):
        if event["object"].status.phase == "Running":
            break
    assert event["object"].spec.node_name == "node-0"


async def test_kubernetes_asyncio(kube):
    from kubernetes_asyncio import client, config, watch

    async with await config.new_client_from_config(str(kube.kubeconfig_path)) as api, watch.Watch() as events:
        core = client.CoreV1Api(api)
        await core.create_namespaced_pod("default", POD)
        async for event in events.stream(core.list_namespaced_pod, "default"):
            if event["object"].status.phase == "Running":
                break
    assert event["object"].spec.node_name == "node-0"


def test_kr8s(kube):
    import kr8s

    pod = kr8s.objects.Pod(POD, api=kr8s.api(kubeconfig=str(kube.kubeconfig_path)))
    pod.create()
    pod.wait("condition=Ready")
    pod.refresh()
    assert pod.spec.nodeName == "node-0"


async def test_kr8s_asyncio(kube):
    import kr8s.asyncio

    pod = await kr8s.asyncio.objects.Pod(POD, api=await kr8s.asyncio.api(kubeconfig=str(kube.kubeconfig_path)))
    await pod.create()
    await pod.wait("condition=Ready")
    await pod.refresh()
    assert pod.spec.nodeName == "node-0"


def test_lightkube(kube):
    from lightkube import Client, KubeConfig
    from lightkube.resources.core_v1 import Pod

    client = Client(config=KubeConfig.from_file(kube.kubeconfig_path))
    client.create(Pod.from_dict(POD))
    assert client.wait(Pod, "web", for_conditions=["Ready"]).spec.nodeName == "node-0"


async def test_lightkube_asyncio(kube):
    from lightkube import AsyncClient, KubeConfig
    from lightkube.resources.core_v1 import Pod

    client = AsyncClient(config=KubeConfig.from_file(kube.kubeconfig_path))
    await client.create(Pod.from_dict(POD))
    pod = await client.wait(Pod, "web", for_conditions=["Ready"])
    await client.close()
    assert pod.spec.nodeName == "node-0"


async def test_blocking_clients_in_coroutines(kube):
    """Blocking clients also work in a coroutine, because the cluster has its own thread."""
    test_kubernetes(kube)
    kube.reset()
    test_lightkube(kube)
