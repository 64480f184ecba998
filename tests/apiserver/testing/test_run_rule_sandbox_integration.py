"""What a container under the rule `run` has of the host, and what stands for its image.

tests/apiserver/real_nodes/test_same_containers_integration.py has the cases that real nodes share.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import venv
from pathlib import Path

import pytest

from apiserver import LocalCluster, SimulationError
from apiserver.sandbox import host_pod, usage
from apiserver.testing.access import backend_of
from apiserver.testing.processes import toolchains
from kvcluster.support.process.interpreter import CODE_DIR
from tests.apiserver.testing import replicas
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.builders import config_map, container, pod, pvc, service
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("namespaces")

SCRATCH = [{"name": "v", "emptyDir": {}}]


@pytest.fixture
def kube():
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The test's directory, with one file."""
    (directory := tmp_path / "project").mkdir()
    (directory / "work.py").write_text("import os; print(*os.listdir(), 'listed')")
    monkeypatch.chdir(directory)
    return directory


def shell(script: str) -> list[str]:
    return ["sh", "-c", script]


def at(path: object) -> dict:
    return {"volumeMounts": [{"name": "v", "mountPath": str(path)}]}


def run_to_end(kube: LocalCluster, main: dict | None = None, name: str = "p", **spec) -> list[str]:
    """Returns the words of the container's log."""
    kube.apply(pod(name, restartPolicy="Never", containers=[main or container()], **{"volumes": SCRATCH, **spec}))
    kube.wait(f"pod/{name}", lambda found: found["status"]["phase"] in ("Succeeded", "Failed"), timeout_s=WAIT_S)
    return kube.logs(name).split()


# Files ----------------------------------------------------------------------------------------------------------------


def test_only_named_temporary_paths_and_shared_ones_reach_the_host(kube, project: Path, tmp_path: Path):
    names = ["argument", "flag", "variable", "missing", "in-script", "project/shared"]
    for name in names:
        (tmp_path / name).mkdir()
    script = f"rm work.py; for d in $1 ${{2#*=}} $OUT ${{3%/*}} {tmp_path}/in-script shared $4; do touch $d/x; done; ls"
    arguments = [tmp_path / "argument", f"--out={tmp_path}/flag", tmp_path / "missing/file", project]
    kube.pods().run([*shell(script), "sh", *arguments], env={"OUT": str(tmp_path / "variable")}, shared=["shared"])
    assert run_to_end(kube) == ["shared", "x"]
    assert [name for name in names if (tmp_path / name / "x").exists()] == [
        name for name in names if name != "in-script"
    ]
    assert sorted(os.listdir(project)) == ["shared", "work.py"]


def test_a_shared_directory_does_not_share_the_project_in_it(kube, project: Path, tmp_path: Path):
    kube.pods().run([*shell("rm work.py; touch ../x"), tmp_path])
    run_to_end(kube)
    assert (project / "work.py").exists() and (tmp_path / "x").exists()


@pytest.mark.parametrize("mark", [".git", "pyproject.toml"])
@pytest.mark.parametrize("named", ["", "project", "project/src"])
def test_a_project_is_not_shared_from_its_subdirectory(kube, project: Path, tmp_path: Path, monkeypatch, mark, named):
    for name in ("src", "tests"):
        (project / name).mkdir()
    for name in (mark, "src/main.py", "tests/test.py"):
        (project / name).touch()
    monkeypatch.chdir(project / "tests")
    kube.pods().run([*shell("rm test.py ../src/main.py && echo done"), tmp_path / named])
    assert run_to_end(kube) == ["done"]
    assert (project / "src/main.py").exists() and (project / "tests/test.py").exists()


def test_the_root_directory_of_pytest_is_not_shared_from_elsewhere(project: Path, tmp_path: Path):
    test = f"""
def test(kube):
    kube.pods().run(["rm", {str(project / "work.py")!r}, "-f", {str(project / "new")!r}])
    kube.apply({pod("p", restartPolicy="Never")!r})
    kube.wait("pod/p", "Succeeded", timeout_s={WAIT_S})
"""
    (project / "test_it.py").write_text(test)
    (project / "pytest.ini").touch()
    (elsewhere := tmp_path / "elsewhere").mkdir()
    command = [sys.executable, "-m", "pytest", project, f"--basetemp={tmp_path / 'inner'}"]
    result = subprocess.run(command, cwd=elsewhere, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout
    assert (project / "work.py").exists()


def test_a_project_that_has_the_temporary_directory_is_not_shared(kube, monkeypatch):
    with tempfile.TemporaryDirectory(dir="/tmp") as project, monkeypatch.context() as patch:
        paths = [Path(project, "src"), Path(project, "scratch/out")]
        for path in paths:
            path.mkdir(parents=True)
        kube.pods().run([*shell("touch $0/x $1/x && echo done"), *paths])
        patch.chdir(project)
        patch.setattr(tempfile, "tempdir", f"{project}/scratch")
        assert run_to_end(kube) == ["done"]
        assert [os.listdir(path) for path in paths] == [[], ["x"]]


def test_a_later_process_can_replace_the_file_that_the_first_has_created(kube, tmp_path: Path):
    kube.pods().run([*shell("hostname >$0.new && mv $0.new $0 && echo done"), tmp_path / "state"])
    for name in ("first", "second"):
        assert run_to_end(kube, name=name) == ["done"]
        assert (tmp_path / "state").read_text() == f"{name}\n"


def test_the_temporary_directory_itself_is_never_shared(kube):
    with tempfile.NamedTemporaryFile(dir="/tmp") as kept:
        kube.pods().run([*shell(f"rm {kept.name} && touch $0 && echo done"), f"{kept.name}-new", "/tmp"])
        assert run_to_end(kube) == ["done"]
        assert os.path.exists(kept.name) and not os.path.exists(f"{kept.name}-new")


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (shell("rm -f work.py; ls; echo listed"), ["listed"]),
        ([sys.executable, "work.py"], ["listed"]),
        ([sys.executable, "-B", "-m", "work"], ["work.py", "listed"]),
    ],
)
def test_a_volume_covers_the_project_but_not_the_program(kube, project: Path, command: list[str], words: list[str]):
    kube.pods().run(command)
    assert run_to_end(kube, container(**at(project))) == words
    assert os.listdir(project) == ["work.py"]


def test_a_program_whose_interpreter_is_covered_fails_the_test(kube, project: Path):
    (project / "sh").symlink_to("/bin/sh")
    (project / "program").write_text(f"#!{project}/sh\n")
    (project / "program").chmod(0o755)
    kube.pods().run(["./program"])
    with pytest.raises(SimulationError, match=f"a volume is mounted over {project}/sh"):
        run_to_end(kube, container(**at(project)))
        kube.settle()


def test_an_environment_in_tmp_is_reached_through_a_volume_there(kube, tmp_path: Path):
    venv.create(tmp_path / "env", symlinks=True)
    kube.pods().run([tmp_path / "env/bin/python", "-c", "import sys; print(sys.prefix)"])
    assert run_to_end(kube, container(**at("/tmp"))) == [str(tmp_path / "env")]


def test_a_reset_restores_the_files_of_a_claim(kube):
    claim = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}
    kube.apply(pvc("data"))
    kube.pods().run(shell("echo row >>/v/db; cat /v/db"))
    run_to_end(kube, container(**at("/v")), "seed", **claim)
    kube.set_baseline()
    for _ in range(2):
        assert run_to_end(kube, container(**at("/v")), **claim) == ["row", "row"]
        kube.reset()


def test_an_init_container_can_give_a_volume_to_the_user(kube):
    kube.pods(image="i").run()
    init = container(
        "init", command=shell("chown -R 1001:1001 /v && chmod 700 /v"), securityContext={"runAsUser": 0}, **at("/v")
    )
    main = container(command=shell("touch /v/x && echo written"), securityContext={"runAsUser": 1001}, **at("/v"))
    assert run_to_end(kube, main, initContainers=[init]) == ["written"]


# Variables and toolchains ---------------------------------------------------------------------------------------------


def test_a_container_inherits_only_what_toolchains_need(kube, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", "secret")
    monkeypatch.setenv("GOFLAGS", "-mod=mod")
    kube.pods().run(shell("echo $DATABASE_URL $GOFLAGS; grep -c secret /proc/1/environ 2>/dev/null | grep -v 0"))
    assert run_to_end(kube) == ["-mod=mod"]


def test_an_operator_with_a_deployment_inherits_no_other_variable(kube, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", "secret")
    replicas.install(kube)
    with kube.run_operator([*shell('echo "${DATABASE_URL-none}"; exec "$@"'), "sh", *replicas.command()]) as operator:
        assert operator.logs().startswith("none\n")


def test_the_home_directory_has_tools_and_caches_but_no_tokens(kube, tmp_path: Path, monkeypatch):
    home = tmp_path / "home"
    for name in (
        ".pyenv/version",
        ".cache/go-build/old",
        ".cache/other/old",
        ".aws/credentials",
        ".cargo/credentials.toml",
        ".config/uv/uv.toml",
    ):
        (home / name).parent.mkdir(parents=True)
        (home / name).write_text(f"{name}\n")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    kube.pods().run(["sleep", "600"])
    kube.apply(pod())
    kube.wait("pod/p", "Ready", timeout_s=WAIT_S)
    (home / ".cache/huggingface").mkdir()
    (home / ".cache/huggingface/token").write_text("token")
    script = (
        "cd; cat .pyenv/* .aws/* .cargo/* .config/uv/* .cache/huggingface/*; "
        "touch new .cache/go-build/new .cache/other/new && echo done"
    )
    assert kube.exec("p", shell(script)).stdout.split() == [".pyenv/version", "done"]
    assert [str(path.relative_to(home)) for path in home.rglob("new")] == [".cache/go-build/new"]


def test_a_shared_entry_of_the_home_directory_is_in_home(kube, tmp_path: Path, monkeypatch):
    (settings := tmp_path / "home/.aws").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(settings.parent))
    kube.pods().run(shell("touch ~/.aws/new"), shared=[settings])
    run_to_end(kube)
    assert os.listdir(settings) == ["new"]


def test_the_reference_lists_the_inherited_variables():
    page = Path(CODE_DIR, "docs/reference/process.md").read_text()
    names = re.findall(r"`([A-Z][A-Z\d_]+\*?)`", page.partition("| for | variables |")[2].partition("\n\n")[0])
    assert len(names) > 50 and all(toolchains.INHERITED.fullmatch(name.replace("*", "X")) for name in names)


def test_packages_without_bytecode_share_a_cache_for_it(kube, project: Path, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(toolchains, "_lacks_bytecode", lambda: True)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX"):
        monkeypatch.delenv(name, raising=False)
    kube.pods().run([sys.executable, "-S", "-c", "import work"])
    run_to_end(kube)
    assert list((tmp_path / "cache").rglob("work.*.pyc")) and os.listdir(project) == ["work.py"]


def test_a_cache_in_a_volume_is_not_created_on_the_host(kube, tmp_path: Path):
    kube.pods().run(shell("mkdir $GOCACHE && echo done"), env={"GOCACHE": f"{tmp_path}/volume/go"})
    assert run_to_end(kube, container(**at(tmp_path / "volume"))) == ["done"]
    assert not (tmp_path / "volume/go").exists()


def test_the_data_of_coverage_reaches_the_project(kube, project: Path, monkeypatch):
    monkeypatch.setenv("COVERAGE_FILE", ".coverage")
    kube.pods().run(shell("echo lines >$COVERAGE_FILE.host.1"))
    run_to_end(kube, container(securityContext={"readOnlyRootFilesystem": True}))
    assert (project / ".coverage.host.1").read_text() == "lines\n"


# The container as written ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({}, "entrypoint cmd"),
        ({"args": ["args"]}, "entrypoint args"),
        ({"command": ["echo", "command"]}, "command"),
        ({"command": ["echo", "command"], "args": ["args"]}, "command args"),
    ],
)
def test_entrypoint_and_cmd_work_as_in_a_dockerfile(kube, fields: dict, words: str):
    kube.pods().run(entrypoint=["echo", "entrypoint"], cmd=["cmd"])
    assert run_to_end(kube, container(**fields)) == words.split()


def test_a_container_without_any_command_fails_the_test(kube):
    kube.pods().run()
    with pytest.raises(SimulationError, match="has no command.*entrypoint="):
        run_to_end(kube)
        kube.settle()


def test_files_path_and_user_stand_for_the_image(kube, project: Path, tmp_path: Path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/greet").write_text("#!/bin/sh\npwd; ls; rm work.py; id -un; id -g")
    (tmp_path / "bin/greet").chmod(0o755)
    kube.pods().run(files={"/app": "."}, cwd="/app", path=[tmp_path / "bin"], user="shopkeeper:5")
    assert run_to_end(kube, container(command=["greet"])) == ["/app", "work.py", "shopkeeper", "5"]
    assert (project / "work.py").exists()


def test_a_late_rule_ends_the_backoff_of_an_image_that_runs_as_root():
    with LocalCluster(time="manual") as kube:
        kube.apply(pod(containers=[container(image="python:3")], securityContext={"runAsNonRoot": True}))
        assert "image will run as root" in str(kube.get("pod/p")["status"])
        kube.pods().run(["sleep", "600"])
        kube.wait("pod/p", "Ready", timeout_s=WAIT_S)


def test_the_user_of_the_image_must_satisfy_run_as_non_root(kube):
    kube.pods().run(["true"], user="root", optional=True)
    kube.apply(pod(securityContext={"runAsNonRoot": True}))
    kube.wait("pod/p", lambda found: "image will run as root" in str(found["status"]), timeout_s=WAIT_S)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"command": ["true"], "cmd": ["x"]}, "leave `command` out"),
        ({"files": {"app": "."}}, "must be absolute"),
        ({"files": {"/app": "no-such"}}, "files 'no-such': there is no such file"),
        ({"shared": ["no-such"]}, "shared 'no-such': there is no such file"),
        ({"user": "1:"}, "expected a name or a number"),
    ],
)
def test_invalid_options_are_rejected(kube, options: dict, message: str):
    with pytest.raises(ValueError, match=message):
        kube.pods().run(**options)


def test_an_image_selects_init_containers_and_sidecars_for_any_rule(kube):
    kube.pods(image="*/redis:*").run()
    kube.pods(image="broken").fail(exit_code=3)
    init = container("init", "redis:8", command=shell("echo real"))
    sidecar = container("sidecar", "example.com/redis:8", command=["sleep", "600"], restartPolicy="Always")
    run_to_end(kube, container("main", "broken"), initContainers=[init, sidecar], terminationGracePeriodSeconds=0)
    status = kube.get("pod/p")["status"]
    assert (kube.logs("p", container="init"), status["containerStatuses"][0]["state"]["terminated"]["exitCode"]) == (
        "real\n",
        3,
    )


def test_a_sidecar_holds_the_next_container_until_its_startup_probe_passes(kube):
    kube.pods(image="i").run()
    probe = {"exec": {"command": ["test", "-e", "/v/up"]}, "failureThreshold": 600, "timeoutSeconds": 100}
    sidecar = container("sidecar", command=["sleep", "600"], restartPolicy="Always", startupProbe=probe, **at("/v"))
    client = [sys.executable, "-S", "-c", "import socket; socket.create_connection(('db', 80))"]
    main = container(command=["cat", "/v/up"], ports=[{"containerPort": 80}], **at("/v"))
    kube.apply(service("db", selector={"app": "db"}, publishNotReadyAddresses=True))
    kube.apply(
        pod(
            metadata={"labels": {"app": "db"}},
            restartPolicy="Never",
            initContainers=[sidecar],
            containers=[main],
            volumes=SCRATCH,
        )
    )
    kube.wait("pod/p", lambda found: "running" in str(found["status"].get("initContainerStatuses")), timeout_s=WAIT_S)
    kube.wait("endpoints/db", lambda found: bool(found.get("subsets")), timeout_s=WAIT_S)
    run_to_end(kube, container(command=client), "client")
    assert "is still waiting for the init container sidecar" in str(backend_of(kube).operators.attempts.describe())
    kube.exec("p", shell("echo started >/v/new; mv /v/new /v/up"), container="sidecar")
    kube.wait("pod/p", "Succeeded", timeout_s=WAIT_S)
    assert kube.logs("p") == "started\n"


def test_a_probe_that_prints_a_timeout_has_failed(kube):
    error = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"  # as Go's HTTP client words it
    probe = {"exec": {"command": shell(f"echo '{error}'; exit 1")}, "failureThreshold": 1, "timeoutSeconds": 100}
    kube.pods().run()
    main = container(command=shell("trap exit TERM; sleep 600 & wait"), livenessProbe=probe | {"periodSeconds": 1})
    run_to_end(kube, main)
    assert any("failed liveness probe" in event["message"] for event in kube.list("events"))


def test_containers_that_share_their_processes_see_each_other_until_one_exits(kube):
    kube.pods(image="i").run()
    init = container("init", command=shell("sleep 601 & exit 0"))
    sidecar = container("sidecar", command=["sleep", "602"], restartPolicy="Always")
    main = container(command=shell("cat /proc/[0-9]*/cmdline | tr '\\0' '\\n' | grep -x '60[12]'"))
    assert run_to_end(kube, main, initContainers=[init, sidecar], shareProcessNamespace=True) == ["602"]


# A command of the test's own ------------------------------------------------------------------------------------------


def test_the_init_passes_signals_on(kube):
    kube.pods().run(shell("trap 'echo reloaded; exit' HUP; kill -HUP 1; while :; do sleep 0.05; done"))
    assert run_to_end(kube) == ["reloaded"]


def test_a_process_has_the_minimum_time_to_stop_without_a_grace_period(kube, tmp_path: Path, monkeypatch):
    for module in ("apiserver.nodes.pods.running_containers", "apiserver.testing.processes.supervision"):
        monkeypatch.setattr(f"{module}.MIN_GRACE_S", WAIT_S)
    os.mkfifo(told := tmp_path / "told")
    script = f"trap 'echo bye >{told}; exit' TERM; touch /tmp/up; while :; do sleep 0.05; done"
    kube.pods().run([*shell(script), tmp_path])
    main = container(readinessProbe={"exec": {"command": ["test", "-e", "/tmp/up"]}, "timeoutSeconds": 100})
    kube.apply(pod(containers=[main], terminationGracePeriodSeconds=0))
    kube.wait("pod/p", "Ready", timeout_s=WAIT_S)
    kube.delete("pod/p", wait=False)
    assert subprocess.run(["cat", told], capture_output=True, timeout=WAIT_S).stdout == b"bye\n"


@pytest.mark.parametrize("command", [["no-such-program"], shell("no-such-program")])
def test_a_probe_whose_program_the_host_lacks_is_assumed(kube, command: list[str]):
    with pytest.warns(UserWarning, match="readinessProbe of the container c counted as passed.*no-such-program"):
        kube.pods().run(["sleep", "600"])
        kube.apply(pod(containers=[container(readinessProbe={"exec": {"command": command}, "timeoutSeconds": 100})]))
        kube.wait("pod/p", "Ready", timeout_s=WAIT_S)


def apply_with_scripts(kube, **fields):
    kube.pods().run(["sleep", "600"])
    volumes = [{"name": "scripts", "configMap": {"name": "scripts", "defaultMode": 0o755}}]
    mounts = [{"name": "scripts", "mountPath": "/scripts"}]
    kube.apply(config_map("scripts", start="#!/bin/sh\nno-such-program\n"))
    kube.apply(pod(containers=[container(volumeMounts=mounts, **fields)], volumes=volumes, restartPolicy="Never"))


@pytest.mark.parametrize("command", [["/scripts/strat"], shell("/scripts/strat")])
def test_a_hook_whose_script_is_missing_from_its_config_map_fails(kube, command: list[str]):
    apply_with_scripts(kube, lifecycle={"postStart": {"exec": {"command": command}}})
    kube.wait("pod/p", "Failed", timeout_s=WAIT_S)
    assert "FailedPostStartHook" in [event["reason"] for event in kube.events("pod/p")]


def test_a_script_that_calls_a_program_which_the_host_lacks_is_assumed(kube):
    with pytest.warns(UserWarning, match="counted as passed.*no-such-program"):
        apply_with_scripts(kube, readinessProbe={"exec": {"command": ["/scripts/start"]}, "timeoutSeconds": 100})
        kube.wait("pod/p", "Ready", timeout_s=WAIT_S)


@pytest.mark.filterwarnings("error")
def test_a_memory_limit_is_a_warning(kube):
    kube.pods().run([sys.executable, "-S", "-c", "import time; data = b'x' * (64 << 20); time.sleep(600)"])
    with pytest.raises(SimulationError, match="exceeded its memory limit"):
        run_to_end(kube, container(resources={"limits": {"memory": "32Mi"}}))


def test_the_usage_of_a_process_is_read_although_its_name_is_cut_within_a_character(tmp_path: Path):
    (program := tmp_path / "обработчик").symlink_to(sys.executable)
    with subprocess.Popen([program, "-S", "-c", "import os; os.read(0, 1)"], stdin=subprocess.PIPE) as process:
        assert usage.read_process(process.pid) is not None


def test_the_hooks_and_exec_probes_of_an_operator_run_once(kube, tmp_path: Path):
    def note(word: str) -> dict:
        return {"exec": {"command": shell(f"echo {word} >>$NOTES/notes")}}

    [main] = replicas.build_containers("one")
    probe = {"exec": {"command": shell("test -e $NOTES/notes")}, "timeoutSeconds": 100}
    replicas.install(
        kube,
        containers=[
            main | {"readinessProbe": probe, "lifecycle": {"postStart": note("start"), "preStop": note("stop")}}
        ],
    )
    with kube.run_operator(replicas.command(), env={"NOTES": str(tmp_path)}) as operator:
        replicas.wait_for_readiness(kube, name := operator.pod, is_ready=True)
        kube.delete(replicas.DEPLOYMENT)
        replicas.wait_for_deletion(kube, name)
    assert (tmp_path / "notes").read_text().split() == ["start", "stop"]


# Other hosts ----------------------------------------------------------------------------------------------------------


REFUSING_GUARD = """
import errno, os, sys
sys.path.append({code!r})
from apiserver.sandbox import host_pod_init, kernel
mount = kernel.mount
def refuse(source, target, kind="", flags=0, options=""):
    if kind == {kind!r}:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))
    mount(source, target, kind, flags, options)
kernel.mount = refuse
os._exit(host_pod_init.main())
"""


@pytest.fixture
def refuse_mounts(monkeypatch: pytest.MonkeyPatch):
    """A function that makes the kernel seem to refuse one type of file system."""

    def refuse(kind: str) -> None:
        script = REFUSING_GUARD.format(code=CODE_DIR, kind=kind)
        monkeypatch.setattr(host_pod, "_COMMAND", [sys.executable, "-I", "-S", "-c", script])
        host_pod.find_host_support.cache_clear()

    yield refuse
    host_pod.find_host_support.cache_clear()


def test_without_overlays_the_hosts_files_are_read_only(kube, refuse_mounts, project: Path, tmp_path: Path):
    refuse_mounts("overlay")
    (out := tmp_path / "out").mkdir()
    script = f"for d in . /app /tmp $HOME $0 /v; do touch $d/new-{os.getpid()} 2>/dev/null && echo yes || echo no; done"
    with pytest.warns(UserWarning, match="it has no overlays") as warned:
        kube.pods().run([*shell(script), out], files={"/app": "."})
        assert run_to_end(kube, container(**at("/v"))) == ["no", "no", "yes", "yes", "yes", "yes"]
    assert (os.listdir(project), len(os.listdir(out)), len(warned)) == (["work.py"], 1, 1)
    assert not os.path.exists(f"/tmp/new-{os.getpid()}")


def test_without_a_proc_of_its_own_a_container_sees_the_host_and_runs_no_hook(kube, refuse_mounts):
    refuse_mounts("proc")
    idle = "import time; open('/tmp/up', 'w'); time.sleep(600)"
    main = container(
        command=shell(f'test -e /proc/{os.getpid()} && echo visible; exec {sys.executable} -S -c "$0"') + [idle],
        readinessProbe={"exec": {"command": shell("test -e /tmp/up")}, "timeoutSeconds": 100},
        lifecycle={"postStart": {"exec": {"command": ["false"]}}},
    )
    with pytest.warns(UserWarning, match="cannot mount /proc") as warned:
        kube.pods().run()
        kube.apply(pod(metadata={"finalizers": ["example.com/keep"]}, containers=[main]))
        kube.wait("pod/p", "Ready", timeout_s=WAIT_S)
        kube.delete("pod/p", wait=False)
        status = kube.wait("pod/p", "Failed", timeout_s=WAIT_S)["status"]
    assert (kube.logs("p"), status["containerStatuses"][0]["state"]["terminated"]["exitCode"], len(warned)) == (
        "visible\n",
        137,
        1,
    )
