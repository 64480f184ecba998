"""Conformance tests for all runtimes: container environment, start and exit, logs, exec and attach."""

from __future__ import annotations

import asyncio
import io
import os
import re
import shutil
import socket
import tarfile
from contextlib import suppress
from functools import partial

import pytest

from apiserver.nodes.prober import ProbeTarget, send_probe
from apiserver.nodes.runtime import DeviceNode, DnsConfig, Limits, Mount, PortMapping, RuntimeFailure, Security
from apiserver.real_nodes.runtimes.cri import ImageArchives, import_archive
from apiserver.real_nodes.runtimes.cri.archives import write_archive
from tests.apiserver.real_nodes.runtimes.conftest import IGNORES_TERM, RUNS_UNTIL_TERM
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S


def exist(*paths: str) -> bool:
    return any(map(os.path.exists, paths))


@pytest.fixture
def user(variant):
    return variant[1]


@pytest.fixture
def pods(pods_of_variant):
    return pods_of_variant


async def test_an_unknown_runtime_handler_is_rejected(pods):
    with pytest.raises(RuntimeFailure, match="runsc"):
        await pods.open(runtime_handler="runsc")
    await pods.open(runtime_handler="runc")
    assert await pods.output("echo", "it runs") == ["it runs"]


async def test_a_pod_with_host_network_has_the_hostname_that_the_kubelet_gives_it(pods):
    await pods.open("node-7", host_network=True)
    assert await pods.output("sh", "-c", "hostname; echo $HOSTNAME") == ["node-7"] * 2


async def test_a_closed_port_of_a_probe_is_described_by_its_cause(pods):
    target = ProbeTarget(partial(pods.runtime.connect, await pods.open()), pods.sandbox.ip, {})
    failure = await send_probe(target, {"tcpSocket": {"port": free_ports(1)[0]}}, WAIT_S)
    assert failure.message.endswith("connect: connection refused")


# The environment of a container ---------------------------------------------------------------------------------------


async def test_a_container_has_its_own_processes_name_and_resolver(pods):
    await pods.open(dns=DnsConfig(["10.96.0.10"], ["default.svc.cluster.local", "svc.cluster.local"], ["ndots:5"]))
    print_all = "echo $$; hostname; cat /etc/resolv.conf; echo $HOSTNAME $COLOR; pwd; ls /proc | grep -c '^[0-9]'"
    lines = await pods.output("sh", "-c", print_all, env=[("COLOR", "red")], working_dir="/srv/not-there-yet")
    assert (lines[:2], lines[5]) == (["1", "web"], "web red")
    assert set(lines[2:5]) == {
        "nameserver 10.96.0.10",
        "search default.svc.cluster.local svc.cluster.local",
        "options ndots:5",
    }
    assert lines[6] == "/srv/not-there-yet" and int(lines[7]) <= 4


async def test_volumes_are_mounted_at_their_paths(pods, shared):
    (shared / "key").write_text("value\n")
    (shared / "key").chmod(0o644)
    (shared / "data").mkdir(mode=0o777)
    (shared / "data").chmod(0o777)
    await pods.open()
    mounts = [
        Mount(str(shared), "/etc/config", read_only=True),
        Mount(str(shared), "/var/run/secrets/kubernetes.io/serviceaccount", read_only=True),
        Mount(str(shared / "data"), "/data"),
        Mount(str(shared / "key"), "/usr/share/app/settings/one.conf"),
        Mount(str(shared / "key"), "/data/inside.conf"),
    ]
    script = """
        cat /etc/config/key /var/run/secrets/kubernetes.io/serviceaccount/key /usr/share/app/settings/one.conf /data/inside.conf
        echo kept > /data/new
        touch /etc/config/new 2>/dev/null || echo rejected
    """
    assert await pods.output("sh", "-c", script, mounts=mounts) == ["value"] * 4 + ["rejected"]
    assert (shared / "data/new").read_text() == "kept\n"
    assert not exist("/data", "/etc/config")


KEYS = """
import ctypes, os
call = ctypes.CDLL(None).syscall
add_key, _, keyctl = (248, 249, 250) if os.uname().machine == "x86_64" else (217, 218, 219)
def add(name): return call(add_key, b"user", name, b"secret", 6, -3)
def has(name): return call(keyctl, 10, -3, b"user", name, 0) > 0
def revoke(key): call(keyctl, 3, key)
"""


@pytest.fixture
def key_of_session():
    """A key of the session in which the nodes were started, such as a Kerberos ticket."""
    exec(KEYS, calls := {})
    if (key := calls["add"](b"ticket")) < 0:
        pytest.skip("the host forbids keys")
    yield
    assert calls["has"](b"ticket")
    calls["revoke"](key)


async def test_each_container_has_a_keyring_of_its_own(key_of_session, pods):
    await pods.open()
    look = KEYS + "print(has(b'ticket'), has(b'own'), add(b'own') > 0, has(b'own'), flush=True)"
    assert await pods.output("python3", "-S", "-c", look) == ["False False True True"]
    container = await pods.start("python3", "-S", "-c", look + "; import time; time.sleep(1000)", name="second")
    await pods.ready(container, "True", name="second")
    assert pods.log("second") == ["stdout F False False True True"]
    attached = await pods.runtime.exec(container, ["python3", "-S", "-c", KEYS + "print(has(b'ticket'))"])
    assert await attached.stdout.read() == b"False\n"
    await attached.close()


@pytest.fixture
def home(shared):
    """A directory with a letter, and a volume "data" in it that every user can write to."""
    (shared / "letter").write_text("mine")
    (shared / "data/part").mkdir(parents=True)
    (shared / "data/part/file").write_text("value\n")
    for path in (shared / "data", shared / "data/part", shared / "data/part/file"):
        path.chmod(0o777)
    return shared


async def test_a_sub_path_can_be_mounted(pods, home):
    await pods.open()
    mounts = [Mount(str(home / "data"), f"/{part}", sub_path=part) for part in ("part", "part/file")]
    assert await pods.output("sh", "-c", "ls /part; cat /part/file; echo new > /part/new", mounts=mounts) == [
        "file",
        "value",
    ]
    assert (home / "data/part/new").read_text() == "new\n"
    assert [path.name for path in pods.directory.glob("web/.*")] == []


@pytest.mark.parametrize("part", ["part", "part/data"])
async def test_a_container_cannot_replace_a_sub_path_by_a_link(pods, home, part):
    """It could do so after the kubelet's check, and before the runtime mounts the subPath into another container."""
    await pods.open()
    replace = "mv /data/part /data/old; ln -s .. /data/part"
    await pods.end(await pods.start("sh", "-c", replace, mounts=[Mount(str(home / "data"), "/data")]))
    with pytest.raises(RuntimeFailure, match="is a symlink, which is not followed here"):
        await pods.start("cat", "/t/letter", mounts=[Mount(str(home / "data"), "/t", sub_path=part)])


async def test_a_link_in_a_volume_does_not_lead_the_mounts_of_others_to_the_host(variant, pods, home):
    """Missing directories in a mount's path are created."""
    await pods.open()
    data, machine = Mount(str(home / "data"), "/data"), "/.host" if variant[0] == "process" else ""
    await pods.end(await pods.start("ln", "-s", f"{machine}{home}", "/data/link", mounts=[data]))
    inside = Mount(str(home / "data/part"), "/data/link/new/directory")
    with suppress(RuntimeFailure):
        await pods.end(await pods.start("true", mounts=[data, inside]))
    assert sorted(os.listdir(home)) == ["data", "letter", *(["logs"] if variant[0] == "cri" else [])]


async def test_a_container_can_use_a_device_of_the_node(pods):
    await pods.open()
    devices = [DeviceNode("/dev/zero", "/dev/gpu0", "r"), DeviceNode("/dev/null", "/dev/gpu1")]
    script = "head -c 3 /dev/gpu0 | wc -c; echo x > /dev/gpu1 && echo written"
    assert [line.strip() for line in await pods.output("sh", "-c", script, devices=devices)] == ["3", "written"]


async def test_a_device_that_the_user_may_not_use_is_named(variant, pods):
    if variant[0] == "cri" or variant[1] == 0:
        pytest.skip("does not apply: root may use all devices")
    await pods.open()
    with pytest.raises(RuntimeFailure, match="permission denied: /dev/loop-control"):
        await pods.start("true", devices=[DeviceNode("/dev/loop-control", "/dev/gpu0")])


async def test_a_missing_device_is_named(pods):
    await pods.open()
    with pytest.raises(RuntimeFailure, match="/dev/gpu9"):
        await pods.start("true", devices=[DeviceNode("/dev/gpu9", "/dev/gpu9")])


async def test_a_volume_in_memory_is_shared_by_the_containers_of_a_pod(pods, shared):
    (shared / "cache").mkdir()
    where = str(shared / "cache"), "size=1m,mode=777"
    await pods.runtime.mount_memory(*where)
    cache = Mount(where[0], "/cache")
    part = Mount(where[0], "/part", sub_path=await pods.runtime.mount_memory(*where, "a/b"))
    await pods.open()
    script = "stat -fc %T /cache; stat -c %a /cache /part; echo kept > /part/new; ln -s /etc /cache/out; ls /cache"
    printed = await pods.output("sh", "-c", script, mounts=[cache, part], security=Security(user=1000))
    assert printed == ["tmpfs", "777", "777", "a", "out"]
    assert not exist(str(shared / "cache/a"))  # it is not on the disk
    fill = "cat /cache/a/b/new; head -c 2000000 /dev/zero > /cache/big 2>/dev/null || echo full"
    await pods.end(await pods.start("sh", "-c", fill, name="other", mounts=[cache]))
    assert pods.log("other") == ["stdout F kept", "stdout F full"]
    with pytest.raises(RuntimeFailure, match="escapes its volume"):
        await pods.runtime.mount_memory(*where, "out/app")


async def test_the_files_of_an_image_can_be_a_volume(variant, pods, shared):
    place = str(shared / "image")
    os.mkdir(place)
    os.chmod(place, 0o777)
    await pods.open()
    if variant[0] == "process":
        with pytest.raises(
            RuntimeFailure, match="is only a name, without files. Volumes of type image need --runtime cri"
        ):
            await pods.runtime.mount_image("data:1", place)
        return
    image = await pods.runtime.find_image("localhost/pause:1")
    part = [await pods.runtime.mount_image(image.id, place, path) for path in ("", "busybox", "missing")]
    mounts = [Mount(place, "/whole", True), Mount(place, "/busybox", True, sub_path=part[1])]
    assert await pods.output("sh", "-c", "ls /whole; /busybox echo started", mounts=mounts) == ["busybox", "started"]
    with pytest.raises(RuntimeFailure, match='failed to prepare subPath "missing": bind: No such file or directory'):
        await pods.start("true", mounts=[Mount(place, "/t", True, sub_path=part[2])])
    os.rmdir(place)  # which unmounts the image


@pytest.mark.parametrize("command", ["image load", "kind load"])
async def test_an_image_that_has_replaced_another_can_be_a_volume(variant, pods, shared, containerds, command: str):
    if variant[0] == "process":
        pytest.skip("does not apply: the images of this runtime have no files")
    directory, name = containerds(variant[1]).directory, f"{shared.name}:1".replace("_", "0")
    await pods.open()
    for version in ("first", "second"):
        layer = io.BytesIO()
        with tarfile.open(fileobj=layer, mode="w") as files:
            files.addfile(tarfile.TarInfo(version))
        write_archive(shared / "data.tar", name, layer.getvalue(), [command])  # an ID that no other test has
        if command == "image load":
            # Not with `add`, because the store may belong to another user.
            shutil.copyfile(shared / "data.tar", ImageArchives(directory / "images").path(name))
        else:
            await asyncio.to_thread(import_archive, directory, shared / "data.tar", [f"alias-of-{name}"])
        image = await pods.runtime.find_image(name if command == "image load" else f"alias-of-{name}")
        place = shared / version
        place.mkdir()
        place.chmod(0o777)
        await pods.runtime.mount_image(image.id, str(place))
        await pods.end(await pods.start("ls", "/data", name=version, mounts=[Mount(str(place), "/data", True)]))
        assert pods.log(version) == [f"stdout F {version}"]
        place.rmdir()  # which unmounts the image


async def test_files_that_a_container_writes_are_deleted_with_it(pods):
    await pods.open()
    path = "/tmp/written-by-a-container"
    assert await pods.output("sh", "-c", f"echo x > {path}; echo y > /new; cat {path} /new") == ["x", "y"]
    assert not exist(path, "/new")
    assert (await pods.output("sh", "-c", f"ls {path} 2>/dev/null || echo gone"))[-1] == "gone"


async def test_a_container_can_run_as_another_user_and_listen_on_port_80(pods):
    await pods.open()
    script = 'id -u; id -g; exec python3 -S -c \'import socket; socket.create_server(("", 80)); print("port 80")\''
    security = Security(user=1000, group=2000)
    assert await pods.output("sh", "-c", script, security=security) == ["1000", "2000", "port 80"]


SHOW_PROTECTION = """
import os
for path in ("/proc/sys", "/proc/irq", "/proc/bus"):
    print(path, "is read-only" if os.statvfs(path).f_flag & os.ST_RDONLY else "can be written to")
"""


async def test_a_container_cannot_change_the_settings_of_the_kernel(pods):
    """They belong to the whole host."""
    await pods.open()
    lines = await pods.output("python3", "-S", "-c", SHOW_PROTECTION)
    assert lines == [f"{path} is read-only" for path in ("/proc/sys", "/proc/irq", "/proc/bus")]


async def test_containers_of_a_pod_share_its_network(pods):
    await pods.open()
    serve = "import socket; s = socket.create_server(('127.0.0.1', 81)); print('ready', flush=True); s.accept()[0].send(b'hi')"
    server = await pods.start("python3", "-S", "-c", serve, name="c")
    await pods.ready(server)
    ask = "import socket; print(socket.create_connection(('127.0.0.1', 81)).recv(9).decode())"
    await pods.end(await pods.start("python3", "-S", "-c", ask, name="other"))
    assert pods.log("other") == ["stdout F hi"]


async def test_a_debug_container_sees_the_processes_of_its_target(pods):
    await pods.open()
    await pods.ready(await pods.start("sh", "-c", "echo ready; exec sleep 1000", name="c"))
    await pods.end(await pods.start("cat", "/proc/1/comm", name="debug", target="c"))
    assert pods.log("debug") == ["stdout F sleep"]


async def test_connections_can_come_from_the_node_or_from_inside_a_pod(pods):
    """Probes connect from the node; port-forward connects from inside, and also reaches servers on 127.0.0.1 of the pod."""
    await pods.open()
    serve = "import socket; s = socket.create_server(('127.0.0.1', 81)); print('ready', flush=True); s.accept()[0].send(b'hi')"
    await pods.ready(await pods.start("python3", "-S", "-c", serve))
    with pytest.raises(ConnectionRefusedError):
        await pods.runtime.connect(pods.sandbox.id, 81)
    reader, writer = await pods.runtime.connect(pods.sandbox.id, 81, from_inside=True)
    assert await reader.read() == b"hi"
    writer.close()

    async def read_closed_port() -> None:
        reader, writer = await pods.runtime.connect(pods.sandbox.id, 82, from_inside=True)
        writer.write(b"a request")
        try:
            await reader.read()
        finally:
            writer.close()

    with pytest.raises(ConnectionError):
        await read_closed_port()


@pytest.mark.skipif(not os.path.exists("/proc/net/if_inet6"), reason="the kernel has no IPv6")
async def test_a_connection_from_inside_a_pod_also_tries_the_ipv6_localhost(pods):
    await pods.open()
    listen = "import socket; s = socket.create_server(('::1', 81), family=socket.AF_INET6)"
    await pods.ready(
        await pods.start("python3", "-S", "-c", f"{listen}; print('ready', flush=True); s.accept()[0].send(b'hi')")
    )
    reader, writer = await pods.runtime.connect(pods.sandbox.id, 81, from_inside=True)
    assert await reader.read() == b"hi"
    writer.close()


SERVE_BOTH = """
import socket
listener, datagrams = socket.create_server(("", 80)), socket.socket(type=socket.SOCK_DGRAM)
datagrams.bind(("", 80))
print("ready", flush=True)
data, client = datagrams.recvfrom(9)
datagrams.sendto(data + b" back", client)
connection, _ = listener.accept()
connection.send(connection.recv(9) + b" back")
"""


async def test_host_ports_lead_to_the_pod(pods):
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        await pods.open(ports=[PortMapping(80, port)])
    assert pods.sandbox.port_problems == (f"Port {port} of 127.0.0.1 cannot be opened: Address already in use",)
    with pytest.raises(RuntimeFailure, match=f"host port {port}: address already in use$"):  # in the node
        await pods.open(ports=[PortMapping(80, port)])
    await pods.runtime.remove_sandbox(pods.sandbox.id)
    await pods.open(ports=[PortMapping(80, port), PortMapping(80, port, "UDP")])
    await pods.ready(await pods.start("python3", "-S", "-c", SERVE_BOTH))
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.connect(("127.0.0.1", port))
        client.send(b"here")
        assert await asyncio.get_running_loop().sock_recv(client, 99) == b"here back"
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"there")
    assert await reader.read() == b"there back"
    writer.close()
    await pods.runtime.stop_sandbox(pods.sandbox.id)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.1", port)


SEND_NAME = """
import socket
listener = socket.create_server(("", 80))
print("ready", flush=True)
while True:
    listener.accept()[0].send(socket.gethostname().encode())
"""


async def test_the_address_decides_to_which_pod_a_host_port_leads(pods):
    """127.0.0.1 is that of the host and of the node. Pods reach the node at its own address."""
    (port,) = free_ports(1)
    for name, address in (("local", "127.0.0.1"), ("node", "10.244.0.1")):
        await pods.open(name, ports=[PortMapping(80, port, host_ip=address)])
        await pods.ready(await pods.start("python3", "-S", "-c", SEND_NAME))
    connections = [
        await asyncio.open_connection("127.0.0.1", port),
        await pods.runtime.connect(pods.sandbox.id, port, "127.0.0.1"),
        await pods.runtime.connect(pods.sandbox.id, port, "10.244.0.1"),
    ]
    assert [await reader.read() for reader, _ in connections] == [b"local", b"local", b"node"]
    for _, writer in connections:
        writer.close()


# Start and exit -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("no-such-binary", "executable file not found in $PATH"),
        ("/no/such/file", "no such file or directory"),
        ("/usr/lib/os-release", "permission denied"),
    ],
)
async def test_a_workload_that_cannot_start_is_reported(pods, command, message):
    await pods.open()
    with pytest.raises(RuntimeFailure) as failure:
        await pods.start(command)
    assert failure.value.reason == "RunContainerError"
    assert f'exec: "{command}": ' in failure.value.message and message in failure.value.message
    (container,) = await pods.runtime.list_containers()
    assert (container.state, container.exit_code, container.reason) == ("exited", 128, "StartError")


async def test_exit_code_and_times_of_a_container_are_reported(pods):
    await pods.open()
    assert (await pods.end(await pods.start("sh", "-c", "exit 7"))).exit_code == 7
    container = await pods.end(await pods.start("sh", "-c", "sh -c 'kill -9 $$'; exit $?"))
    assert container.exit_code == 137 and container.finished_s >= container.started_s > 0


async def test_a_stopped_container_can_exit_by_itself(pods):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    await pods.ready(container)
    await pods.runtime.stop_container(container, grace_s=60)
    assert (await pods.end(container)).exit_code == 3
    assert pods.log() == ["stdout F ready", "stdout F bye"]


async def test_all_processes_of_a_workload_that_ignores_term_are_killed(pods):
    """The log is complete only when every process that could write to it has exited."""
    await pods.open()
    container = await pods.start(*IGNORES_TERM)
    await pods.ready(container)
    assert len(await pods.runtime.stats()) == 1
    await pods.runtime.stop_container(container, grace_s=0.01)
    assert (await pods.end(container)).exit_code == 137
    assert await pods.runtime.stats() == {}


async def test_removing_a_sandbox_removes_its_containers(pods):
    sandbox = await pods.open()
    await pods.start(*IGNORES_TERM)
    await pods.runtime.stop_sandbox(sandbox)
    assert [each.is_ready for each in await pods.runtime.list_sandboxes()] == [False]
    await pods.runtime.remove_sandbox(sandbox)
    await pods.runtime.remove_sandbox(sandbox)
    assert (await pods.runtime.list_sandboxes(), await pods.runtime.list_containers()) == ([], [])


async def test_pods_can_be_killed_before_other_host_processes(pods):
    await pods.open()
    assert await pods.output("cat", "/proc/self/oom_score_adj", oom_score=700) == ["700"]


async def test_the_usage_is_that_of_the_container(pods):
    await pods.open()
    container = await pods.start(
        "python3", "-S", "-c", "sum(range(10**7)); print('ready', flush=True); input()", stdin=True
    )
    await pods.ready(container)
    usage = (await pods.runtime.stats())[container]
    assert 0 < usage.cpu_ns < 60e9 and 1 << 20 < usage.memory_bytes < 100 << 20


async def test_a_container_that_exceeds_its_memory_limit_is_killed(pods):
    await pods.open()
    script = "x = b'1' * (%d << 20); print('ready', flush=True); input()"
    limits = Limits(memory_bytes=64 << 20)
    small = await pods.start("python3", "-S", "-c", script % 32, name="small", limits=limits, stdin=True)
    ended = await pods.end(await pods.start("python3", "-S", "-c", script % 96, limits=limits, stdin=True))
    assert (ended.exit_code, ended.reason) == (137, "OOMKilled")
    assert small in await pods.runtime.stats()


async def test_the_largest_container_is_killed_if_the_pod_exceeds_its_memory_limit(pods):
    await pods.open()
    script = "x = b'1' * (%d << 20); print('ready', flush=True); input()"
    limits = Limits(memory_bytes=128 << 20, pod_memory_bytes=128 << 20)
    small = await pods.start("python3", "-S", "-c", script % 48, name="small", limits=limits, stdin=True)
    await pods.ready(small, name="small")
    large = await pods.start("python3", "-S", "-c", script % 96, name="large", limits=limits, stdin=True)
    assert (await pods.end(large)).reason == "OOMKilled"
    assert small in await pods.runtime.stats()


async def test_a_container_can_have_less_cpu_time_than_the_kernel_can_limit(pods):
    await pods.open()
    container = await pods.start("sleep", "1000", limits=Limits(cpu_millis=5))
    await pods.runtime.resize_container(container, Limits(cpu_millis=1))
    assert container in await pods.runtime.stats()


async def test_limits_can_change_while_a_container_runs(pods):
    await pods.open()
    script = "print('ready', flush=True); input(); x = b'1' * (96 << 20); input()"
    container = await pods.start("python3", "-S", "-c", script, stdin=True)
    await pods.ready(container)
    await pods.runtime.resize_container(container, Limits(memory_bytes=64 << 20))
    attached = await pods.runtime.attach(container)
    await attached.write(b"go\n")
    assert (await pods.end(container)).reason == "OOMKilled"
    await attached.close()


# Logs -----------------------------------------------------------------------------------------------------------------


async def test_logs_have_the_format_of_cri(pods):
    await pods.open()
    await pods.end(await pods.start("sh", "-c", "echo out; printf '%020000d\n' 1; printf rest; echo err >&2"))
    lines = pods.log()
    assert [line for line in lines if line.startswith("stderr")] == ["stderr F err"]
    assert [line for line in lines if line.startswith("stdout")] == [
        "stdout F out",
        "stdout P " + "0" * 16384,
        "stdout F " + "0" * (20000 - 16384 - 1) + "1",
        "stdout P rest",
    ]
    first = (pods.directory / "web/c/0.log").read_text().split(" ")[0]
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z", first)


async def test_no_line_is_lost_when_the_log_is_rotated(pods):
    await pods.open()
    container = await pods.start("sh", "-c", "while read line; do echo $line; done", stdin=True)
    attached = await pods.runtime.attach(container)
    log = pods.directory / "web/c/0.log"
    for number in range(5):
        await attached.write(f"{number}\n".encode())
        await pods.ready(container, f"F {number}")
        log.rename(pods.directory / f"old-{number}")
        await pods.runtime.reopen_log(container)
    rotated = [(pods.directory / f"old-{number}").read_text() for number in range(5)]
    assert [text.split(" ")[3] for text in rotated] == ["0\n", "1\n", "2\n", "3\n", "4\n"]


# exec and attach ------------------------------------------------------------------------------------------------------


async def test_exec_runs_in_the_container(pods):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM, env=[("COLOR", "red")])
    attached = await pods.runtime.exec(container, ["sh", "-c", "hostname; echo $COLOR >&2; cat /proc/1/comm; exit 7"])
    assert await attached.stdout.read() == b"web\nsh\n"
    assert await attached.stderr.read() == b"red\n"
    assert await attached.wait() == 7
    await attached.close()
    with pytest.raises(RuntimeFailure, match=re.escape('exec: "nope": executable file not found in $PATH')):
        await (await pods.runtime.exec(container, ["nope"])).wait()


async def test_exec_passes_on_all_of_its_input(pods):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    attached = await pods.runtime.exec(container, ["cat"], stdin=True)
    sent = b"0123456789abcdef" * 50_000
    reading = asyncio.create_task(attached.stdout.read())
    await attached.write(sent)
    attached.close_stdin()
    assert await reading == sent
    assert await attached.wait() == 0
    await attached.close()


async def test_exec_can_use_a_terminal(pods):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    has_size = "until stty size | grep -qv '^0 0$'; do :; done"  # a runtime may send the input before the size
    command = f"read x; {has_size}; stty size; tty > /dev/null && echo $x; cat"
    attached = await pods.runtime.exec(container, ["sh", "-c", command], tty=True)
    assert attached.stderr is None
    attached.resize(120, 40)
    await attached.write(b"go\n")
    assert [await attached.stdout.readline() for _ in range(3)] == [b"go\r\n", b"40 120\r\n", b"go\r\n"]
    attached.close_stdin()
    assert await attached.stdout.read() == b""
    assert await attached.wait() == 0
    await attached.close()


async def test_closing_exec_kills_its_command(pods):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    attached = await pods.runtime.exec(container, ["sleep", "1000"])
    await attached.close()
    assert await attached.wait() == 137


@pytest.mark.parametrize("shares_pid_namespace", [False, True])
async def test_a_command_is_killed_with_its_container(pods, shares_pid_namespace):
    await pods.open(shares_pid_namespace=shares_pid_namespace)
    container = await pods.start("sleep", "1000")
    attached = await pods.runtime.exec(container, ["sh", "-c", "echo up; exec sleep 1000"])
    assert await attached.stdout.readline() == b"up\n"
    await pods.runtime.stop_container(container, grace_s=0)
    with suppress(RuntimeFailure):  # containerd may report the end of its helper process instead
        assert await attached.wait() == 137
    await attached.close()


BEATS = "while :; do echo beat >&2; sleep 0.05; done & "
"""The start of a script that writes to stderr as long as it runs."""


async def attach_to_beats(pods, container: str):
    """Attaches to a script that starts with `BEATS`, and returns when its output is connected.

    containerd connects stdin first, then stdout, and then stderr. A response to earlier input is lost. If the input even ends
    before that, the attachment stays open until the container exits.
    """
    attached = await pods.runtime.attach(container)
    assert await (attached.stderr or attached.stdout).readline()
    return attached


async def test_attach_connects_to_the_streams_of_a_container(pods):
    await pods.open()
    container = await pods.start("sh", "-c", BEATS + "cat", stdin=True, stdin_once=True)
    attached = await attach_to_beats(pods, container)
    await attached.write(b"hello\n")
    assert await attached.stdout.readline() == b"hello\n"
    await attached.close()
    assert (await pods.end(container)).exit_code == 0
    assert [line for line in pods.log() if line.startswith("stdout")] == ["stdout F hello"]


@pytest.mark.parametrize("tty", [False, True], ids=["pipe", "terminal"])
async def test_input_arrives_although_the_client_detaches_at_once(pods, tty):
    """The process keeps running, and receives the input of the next client."""
    await pods.open()
    script = "while read line; do echo heard $line; done"
    container = await pods.start("sh", "-c", script, stdin=True, tty=tty, stdin_once=tty)
    for number in range(20):
        attached = await pods.runtime.attach(container)
        await attached.write(f"{number}\n".encode())
        if number % 2:
            attached.close_stdin()
        await attached.close()
        await pods.ready(container, f"heard {number}")


@pytest.mark.parametrize("tty", [False, True], ids=["pipe", "terminal"])
async def test_an_attachment_ends_with_its_input_while_the_container_runs_on(pods, tty):
    await pods.open()
    script = BEATS + "while read line; do echo heard $line; done"
    container = await pods.start("sh", "-c", script, stdin=True, tty=tty, stdin_once=tty)
    for word in ("first", "second"):
        attached = await attach_to_beats(pods, container)
        await attached.write(f"{word}\n".encode())
        attached.close_stdin()
        async with asyncio.timeout(WAIT_S):
            await attached.stdout.read()
            assert await attached.wait() == 0
        await attached.close()
        await pods.ready(container, f"heard {word}")


async def test_with_stdin_once_an_attachment_gets_the_output_after_the_end_of_its_input(pods):
    """`kubectl run -i` depends on this. It reads the exit code from the status of the pod."""
    await pods.open()
    # It exits only after its output was read, because containerd 1.6 may drop what a container writes just before its exit.
    script = BEATS + "trap 'exit 7' TERM; cat; echo late; wait"
    container = await pods.start("sh", "-c", script, stdin=True, stdin_once=True)
    attached = await attach_to_beats(pods, container)
    await attached.write(b"early\n")
    attached.close_stdin()
    assert await attached.stdout.readexactly(11) == b"early\nlate\n"
    await pods.runtime.stop_container(container, grace_s=WAIT_S)
    assert await attached.stdout.read() == b""
    await attached.wait()
    await attached.close()
    assert (await pods.end(container)).exit_code == 7


async def test_a_workload_can_open_terminals(pods):
    """tmux, ssh and script need this."""
    await pods.open()
    script = "import os; open(os.ttyname(os.openpty()[1])); print('opened')"
    assert await pods.output("python3", "-S", "-c", script) == ["opened"]
