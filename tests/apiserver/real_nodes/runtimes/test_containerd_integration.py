"""A containerd that is started by the cluster."""

from __future__ import annotations

import contextlib

import grpc
import pytest

from apiserver.nodes.runtime import RuntimeFailure
from apiserver.real_nodes.runtimes.cri import CriRuntime
from kvcluster import pb
from tests.apiserver.real_nodes.runtimes.conftest import CriPods, find_python, find_user
from tests.apiserver.real_nodes.runtimes.containers import SharedContainerd, UnsupportedError


@pytest.fixture
def variant(user):
    return "cri", user


@pytest.fixture
def user():
    return find_user("ordinary user")


async def test_containers_survive_a_crash_of_containerd(user, containerds, pods_of_variant):
    pods = pods_of_variant
    await pods.open()
    container = await pods.start("sh", "-c", "echo ready; exec sleep 1000")
    await pods.ready(container)
    await containerds(user).kill()
    while await pods.runtime.problems():
        pass  # the restarted containerd still reads its state
    assert [(each.id, each.state) for each in await pods.runtime.list_containers()] == [(container, "running")]
    attached = await pods.runtime.exec(container, ["cat", "/proc/1/comm"])
    assert await attached.stdout.read() == b"sleep\n"
    await pods.runtime.stop_container(container, grace_s=0)
    assert (await pods.end(container)).exit_code == 137  # so the runtime receives events again


async def test_the_state_directory_may_be_mounted_noexec(tmp_path):
    root = find_user("root")
    try:
        containerd = SharedContainerd(root, find_python(root), mount_options="noexec")
    except UnsupportedError as reason:
        pytest.skip(str(reason))
    with contextlib.closing(containerd):
        async with contextlib.AsyncExitStack() as cleanup:
            runtime = containerd.runtime("node")
            cleanup.push_async_callback(runtime.close)
            await runtime.open()
            pods = CriPods(runtime, tmp_path)
            cleanup.push_async_callback(runtime.remove_sandbox, await pods.open())
            assert await pods.output("echo", "hello") == ["hello"]


async def test_without_cgroups_a_container_leaves_no_process_in_a_shared_pid_namespace(pods_of_variant):
    pods = pods_of_variant
    await pods.open(shares_pid_namespace=True)
    neighbor = await pods.start("sleep", "1000", name="neighbor")
    container = await pods.start("sh", "-c", "setsid sleep 1000 & echo $! ready; wait")
    await pods.ready(container)
    child = pods.log()[0].split()[-2]

    await pods.runtime.stop_container(container, grace_s=0)

    waiting = await pods.runtime.exec(neighbor, ["sh", "-c", f"while [ -e /proc/{child}/root ]; do sleep 0.05; done"])
    assert await waiting.wait() == 0


@pytest.mark.parametrize(
    ("message", "is_repeated"), [("failed to kill container: ttrpc: closed", True), ("permission denied", False)]
)
async def test_a_stop_is_repeated_if_the_shim_ends_during_the_call(tmp_path_factory, message, is_repeated):
    errors = [message]

    async def fail_once(request, context):
        if errors:
            await context.abort(grpc.StatusCode.UNKNOWN, errors.pop())
        return b""

    async with open_fake_runtime(tmp_path_factory.mktemp("cri"), StopPodSandbox=fail_once) as runtime:
        with contextlib.nullcontext() if is_repeated else pytest.raises(RuntimeFailure, match=message):
            await runtime.stop_sandbox("sandbox-1")
        assert not errors


@pytest.mark.parametrize("is_removed", [True, False], ids=["removed", "still listed"])
@pytest.mark.parametrize("method", ["list_sandboxes", "list_containers"])
async def test_a_list_omits_only_what_is_removed_before_its_status_is_read(tmp_path_factory, method, is_removed):
    listed = ["one"]

    async def list_sandboxes(request, context):
        return pb.ListPodSandboxResponse(items=[pb.PodSandbox(id=id) for id in listed]).SerializeToString()

    async def list_containers(request, context):
        return pb.ListContainersResponse(containers=[pb.CriContainer(id=id) for id in listed]).SerializeToString()

    async def fail(request, context):
        if is_removed:
            listed.clear()
        await context.abort(grpc.StatusCode.NOT_FOUND, "not found")

    async with open_fake_runtime(
        tmp_path_factory.mktemp("cri"),
        ListPodSandbox=list_sandboxes,
        ListContainers=list_containers,
        PodSandboxStatus=fail,
        ContainerStatus=fail,
    ) as runtime:
        with contextlib.nullcontext() if is_removed else pytest.raises(RuntimeFailure, match="not found"):
            assert await getattr(runtime, method)() == []


@contextlib.asynccontextmanager
async def open_fake_runtime(directory, **methods):
    """Yields the client of a CRI server that has only these methods."""

    async def respond(request, context):
        return b""

    methods["Version"] = respond
    handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("runtime.v1.RuntimeService", handlers)])
    server.add_insecure_port(f"unix://{directory}/socket")
    await server.start()
    runtime = CriRuntime(f"{directory}/socket", "node-1")
    await runtime.open()
    try:
        yield runtime
    finally:
        await runtime.close()
        await server.stop(grace=None)


@pytest.mark.parametrize(
    ("false_condition", "problems"),
    [("ContainerdHasNoDeprecationWarnings", []), ("NetworkReady", ["NetworkReady is false: the reason"])],
)
async def test_only_the_conditions_that_a_kubelet_reads_are_problems(tmp_path_factory, false_condition, problems):
    response = pb.CriStatusResponse()
    for name in ("RuntimeReady", "NetworkReady", "ContainerdHasNoDeprecationWarnings"):
        response.status.conditions.add(type=name, status=name != false_condition, message="the reason")

    async def status(request: bytes, context) -> bytes:
        return response.SerializeToString()

    async with open_fake_runtime(tmp_path_factory.mktemp("cri"), Status=status) as runtime:
        assert await runtime.problems() == problems
