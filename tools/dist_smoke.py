"""Smoke tests of the installed wheel. `make dist` runs them in a new environment, with the newest or the lowest versions.

Every command runs on real input, in an empty directory outside the checkout. The test suite checks what the commands do;
these tests show that they start and succeed with other versions of the dependencies than those in constraints.txt.
"""

import importlib
import importlib.metadata
import importlib.util
import os
import pkgutil
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click
import pytest

import apiserver
import kvcluster
from apiserver.cli.app import app as apiserver_app
from kvcluster.cli.app import app as kvcluster_app

ROOT = Path(__file__).resolve().parents[1]
TIMEOUT_S = 300
"""The limit of a script, which is only reached if a command hangs."""

# CI runs the test suite at the same time, so the scripts reserve their ports as its tests do. The module is loaded by its
# path: with the checkout on sys.path, its packages would replace the installed ones.
_spec = importlib.util.spec_from_file_location("reserved_ports", ROOT / "tests/helpers/ports.py")
assert _spec is not None and _spec.loader is not None
reserved_ports = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(reserved_ports)

PRELUDE = """
trap 'code=$?; set +ex; [ $code = 0 ] || { kvcluster down; apiserver down; }; exit $code' EXIT
trap 'exit 143' TERM
retry() { for _ in {1..300}; do "$@" && return; sleep 0.2; done; false; }
one_step() {  # of a sweep; its exit code is 1 or 3 if a busy host does not sustain the step
    "$@" --start 20 --max 20 --duration 0.2 --warm-up 0 >report || case $? in 1 | 3) ;; *) false ;; esac
    grep 'Highest sustainable load' report
}
set -ex -o pipefail
"""

SCRIPTS = {
    "store lifecycle": """
        kvcluster up --base-port 0 --faults --data-dir data
        kvcluster status --timeline
        kvcluster env m0
        kvcluster logs
        kvcluster move-leader m0
        kvcluster delay m1 1ms
        kvcluster drop m1 1%
        kvcluster partition m2
        kvcluster heal
        kvcluster pause m2
        kvcluster resume m2
        kvcluster kill m2
        kvcluster start m2
        kvcluster restart m2
        kvcluster stop m2
        kvcluster remove m2
        kvcluster add --learner
        kvcluster promote m3
        kvcluster down
    """,
    "store with a password": """
        export ETCDCTL_ENDPOINTS=http://127.0.0.1:$PORT_1
        kvcluster serve --in-memory --listen-client-urls $ETCDCTL_ENDPOINTS --listen-peer-urls http://127.0.0.1:0 &
        retry etcdctl user add root:secret
        etcdctl user grant-role root root
        etcdctl auth enable
        kvcluster snapshot save backup.db --user root:secret
        kvcluster snapshot status backup.db
        kvcluster snapshot restore backup.db --data-dir restored
    """,
    "store with grpcio": """
        kvcluster serve --in-memory --transport grpcio --listen-client-urls http://127.0.0.1:$PORT_1 \\
            --listen-peer-urls http://127.0.0.1:0 &
        retry etcdctl --endpoints 127.0.0.1:$PORT_1 put greeting hello
    """,
    "load tests": """
        kvcluster up --members 1 --base-port 0 --in-memory
        eval "$(kvcluster env)"
        curl -fsS $ETCDCTL_ENDPOINTS/metrics | grep etcd_server_has_leader
        curl -fsS $ETCDCTL_ENDPOINTS/v3/kv/put -d '{"key": "YQ=="}'
        kvcluster bench put --total 20 --warm-up 0 --json put.json --csv put.csv
        kvcluster bench range --total 20 --warm-up 0 --key-space-size 10
        kvcluster bench txn --total 20 --warm-up 0
        kvcluster bench mixed --total 20 --warm-up 0 --key-space-size 10
        kvcluster bench lease --total 20 --warm-up 0
        kvcluster bench watch --put-total 20 --warm-up 0
        kvcluster bench watch-latency --put-total 20 --warm-up 0
        kvcluster bench put --total 20 --warm-up 0 --json put-again.json
        kvcluster bench compare put.json put-again.json
        kvcluster down
    """,
    "sweeps": """
        kvcluster up --members 1 --base-port 0 --in-memory
        eval "$(kvcluster env)"
        one_step kvcluster bench sweep put
        one_step kvcluster bench sweep range --key-space-size 10
        one_step kvcluster bench sweep txn
        one_step kvcluster bench sweep mixed --key-space-size 10
        one_step kvcluster bench sweep lease
        one_step kvcluster bench sweep watch
        one_step kvcluster bench sweep watch-latency
        kvcluster down
    """,
    "cluster": """
        export KUBECONFIG=$PWD/kubeconfig
        apiserver up --detach --port 0 --authorization-mode RBAC --kubeconfig kubeconfig --apply $EXAMPLES/web.yaml
        apiserver status
        kubectl rollout status deployment/web
        kubectl create token default
        kubectl get --raw /metrics | grep -c apiserver_request_total
        apiserver why deployment/web
        apiserver history deployment/web
        apiserver top | grep node-0
        apiserver watch deployment/web >watch.log &
        apiserver dashboard >dashboard.log &
        retry grep -o 'http://[^ ]*' dashboard.log
        curl -fsS $(grep -o -m1 'http://[^ ]*' dashboard.log) | grep -c '<html'
        scale() { kubectl scale deployment/web --replicas $((++count % 2 + 3)) && grep deployment/web watch.log; }
        retry scale
        kvcluster bench kube-watch --kubeconfig kubeconfig --objects 5 --put-total 20 --warm-up 0
        one_step kvcluster bench sweep kube-watch --kubeconfig kubeconfig --objects 5
        apiserver pause node-0
        apiserver kill scheduler
        apiserver start node-0 scheduler
        kubectl get nodes -o yaml >nodes.yaml
        apiserver scheduler simulate --nodes nodes.yaml --pods $EXAMPLES/web.yaml
        apiserver down
    """,
    "components": """
        export KUBECONFIG=$PWD/kubeconfig
        kvcluster serve --in-memory --listen-client-urls http://127.0.0.1:$PORT_1 --listen-peer-urls http://127.0.0.1:0 &
        apiserver serve --etcd-servers http://127.0.0.1:$PORT_1 --port $PORT_2 --cert-dir certs &
        retry curl -ksS https://127.0.0.1:$PORT_2/readyz
        apiserver kubeconfig --server https://127.0.0.1:$PORT_2 --cert-dir certs --user me --out kubeconfig
        apiserver scheduler --kubeconfig kubeconfig &
        apiserver controllers --kubeconfig kubeconfig &
        apiserver nodes --kubeconfig kubeconfig --count 1 &
        retry kubectl apply -f $EXAMPLES/web.yaml
        kubectl rollout status deployment/web
    """,
    "around a suite": """
        kvcluster run --members 1 -- etcdctl put greeting hello
        apiserver run -- kubectl get nodes
        PATH=$(apiserver kind):$PATH
        kind create cluster --name smoke-$$
        kubectl get nodes || failed=1
        kind delete cluster --name smoke-$$
        [ -z "$failed" ]
    """,
    "load test of a client": """
        apiserver load --sample $EXAMPLES/load/clients/pod.yaml --objects 10 --rate 10 --duration 0.5s \\
            -- kubectl get pods --watch >report || [ $? = 3 ]  # on a busy host, the result is inconclusive
        grep 'time to read them all' report
    """,
    "try": """
        apiserver try $EXAMPLES/web.yaml $EXAMPLES/faulty_operators/site{-crd,}.yaml
    """,
    "explore": """
        cp $EXAMPLES/faulty_operators/*.{py,yaml} .
        echo '[{apply: site.yaml}, {wait: site/blog, until: Ready}]' >steps.yaml
        apiserver explore --setup site-crd.yaml --steps steps.yaml --only kill:create:secrets:blog:1 --patience 3 \\
            -- python crash.py faulty >report || [ $? = 1 ]
        grep 'ALARM 1 of 1' report
    """,
    "envtest": """
        assets=$(apiserver envtest --bin-dir assets)
        $assets/etcd --listen-client-urls=http://127.0.0.1:$PORT_1 --advertise-client-urls=http://127.0.0.1:$PORT_1 \\
            --listen-peer-urls=http://localhost:0 --data-dir=$PWD --unsafe-no-fsync=true &
        retry curl -fsS http://127.0.0.1:$PORT_1/health
        $assets/kube-apiserver --etcd-servers=http://127.0.0.1:$PORT_1 --secure-port=$PORT_2 --bind-address=127.0.0.1 \\
            --cert-dir=$PWD/certs --authorization-mode=RBAC &
        retry curl -kfsS https://127.0.0.1:$PORT_2/readyz
    """,
}

EXTRA_SCRIPTS = {
    "plots": """
        kvcluster up --members 1 --base-port 0
        eval "$(kvcluster env)"
        kvcluster bench put --total 20 --warm-up 0 --html put.html --png put.png
        one_step kvcluster bench sweep put --html knee.html --png knee.png
        kvcluster down
    """,
    "dask": """
        kvcluster up --members 1 --base-port 0
        eval "$(kvcluster env)"
        dask scheduler --host 127.0.0.1 --port $PORT_1 --no-dashboard --dashboard-address 127.0.0.1:0 &
        dask worker 127.0.0.1:$PORT_1 --no-dashboard 2>worker.log &
        retry grep Registered worker.log
        kvcluster bench put --total 20 --warm-up 0 --dask 127.0.0.1:$PORT_1
        kvcluster down
    """,
    "explain": """
        apiserver up --detach --port 0 --kubeconfig kubeconfig
        kubectl --kubeconfig kubeconfig explain pod.spec.nodeName | grep scheduled
        apiserver down
    """,
}
"""By the name of the extra."""


@pytest.fixture
def directory() -> Iterator[Path]:
    """A temporary directory whose path is short enough for Unix sockets, which `tmp_path` is not."""
    with tempfile.TemporaryDirectory() as path:
        yield Path(path)


def run(directory: Path, script: str) -> str:
    """Runs a script with bash, requires that each command succeeds, and returns the output. Kills what it leaves behind."""
    first_port, second_port = reserved_ports.free_ports(2)
    ports = {"PORT_1": str(first_port), "PORT_2": str(second_port)}
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "HOME": str(directory), **ports}
    environment["EXAMPLES"] = str(ROOT / "examples")
    log = directory / "script.log"
    with log.open("w") as output:  # not a pipe, which background processes would keep open
        shell = subprocess.Popen(
            ["bash", "-c", PRELUDE + script], cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=output,
            stderr=output, start_new_session=True,
        )  # fmt: skip
    with suppress(subprocess.TimeoutExpired):
        shell.wait(TIMEOUT_S)
    printed = log.read_text()
    with suppress(ProcessLookupError):
        os.killpg(shell.pid, signal.SIGTERM)  # after a timeout, the shell's trap stops the clusters
    assert shell.wait() == 0 and "Traceback" not in printed, printed
    return printed


@pytest.mark.parametrize("package", [kvcluster, apiserver], ids=["kvcluster", "apiserver"])
def test_the_installed_package_is_complete(package, directory: Path):
    assert Path(package.__file__).is_relative_to(sys.prefix)
    assert package.__version__ == importlib.metadata.version("kvcluster")
    assert package.__version__ in run(directory, f"{package.__name__} --version")
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)


def test_the_distributions_contain_both_packages_and_their_data():
    with tarfile.open(ROOT / f"dist/kvcluster-{kvcluster.__version__}.tar.gz") as sdist:
        sources = {name.split("/")[1] for name in sdist.getnames() if "/" in name}
    assert {"kvcluster", "apiserver", "LICENSE", "NOTICE"} <= sources
    (wheel,) = ROOT.glob(f"dist/kvcluster-{apiserver.__version__}-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
    tops = {name.split("/")[0] for name in names if ".dist-info/" not in name}
    assert tops == {"kvcluster", "apiserver"}
    licenses = {name.partition(".dist-info/licenses/")[2] for name in names}
    assert {"LICENSE", "NOTICE"} <= licenses and "apiserver/dashboard/static/lib/LICENSES" in names
    assert "kvcluster/pb/descriptors.binpb" in names
    assert any(name.startswith("apiserver/objects/kinds/") and name.endswith(".json") for name in names)


def list_commands(command: click.Command, path: str) -> Iterator[str]:
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield path
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from list_commands(subcommand, f"{path} {name}")


def test_every_command_is_in_a_script():
    """`apiserver image` is left out, because it needs a container runtime."""
    commands = [*list_commands(kvcluster_app, "kvcluster"), *list_commands(apiserver_app, "apiserver")]
    scripts = "".join(SCRIPTS.values())
    missing = [
        command for command in commands if not re.search(rf"(^ *|\$\(|one_step ){command}(?![\w-])", scripts, re.M)
    ]
    assert [command for command in missing if not command.startswith("apiserver image ")] == []


@pytest.mark.parametrize("name", SCRIPTS)
def test_commands(name: str, directory: Path):
    run(directory, SCRIPTS[name])


@pytest.mark.parametrize("extra", EXTRA_SCRIPTS)
def test_extras(extra: str, directory: Path):
    if extra not in os.environ.get("EXTRAS", "").split(","):
        pytest.skip("does not apply: EXTRAS does not name this extra")
    run(directory, EXTRA_SCRIPTS[extra])


def test_the_fixtures_come_with_the_package(kube, etcd):
    kube.apply(ROOT / "examples/web.yaml")
    kube.wait("deployment/web", "Available")
    etcd.put("greeting", "hello")
    assert etcd.get("greeting") == "hello"


def test_a_suite_passes_when_warnings_are_errors(directory: Path):
    shutil.copy(ROOT / "tools/dist_warnings.py", directory / "test_warnings.py")
    # Through the environment, the setting also applies while pytest loads its plugins, which import kvcluster.
    printed = run(directory, "PYTHONWARNINGS=error pytest -W error")
    assert " passed" in printed and "skipped" not in printed


# ---- the first steps of the tutorials, as their pages have them ----


def snippets(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\b.*?\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.M | re.S)


def name_test(page: str) -> str:
    return f"test_tutorial_{Path(page).stem.replace('-', '_')}"


def check_one_property(directory: Path, heading: str, flags: str) -> str:
    """Runs the first exploration below a heading of explore-ci.md, narrowed by flags. `directory/bin` is on the PATH."""
    section = (ROOT / "docs/explore-ci.md").read_text().partition(f"\n## {heading}\n")[2]
    command = re.findall(r"^    apiserver explore (.*)", section, re.M)[0]
    return run(directory, f"PATH=$PWD/bin:$PATH apiserver explore {flags} {command}")


def test_every_tutorial_has_a_test():
    tutorials = re.findall(r"\[Tutorial.*?\]\((.*?)\)", (ROOT / "docs/all-pages.md").read_text())
    assert tutorials
    assert [page for page in tutorials if name_test(page) not in globals()] == []


def test_tutorial_testing(directory: Path):
    (directory / "test_site.py").write_text(snippets("testing.md", "python")[0])
    assert "1 passed" in run(directory, "pytest")


def test_tutorial_explore(directory: Path):
    shutil.copytree(ROOT / "examples/website_operator", directory, dirs_exist_ok=True)
    page = (ROOT / "docs/explore.md").read_text().replace("\\\n", "")
    (arguments,) = re.findall(r"^    apiserver explore (.*BUG=.*)", page, re.M)
    (only,) = re.findall(r"Replay: (--only .*)", page)
    assert "ALARM 1 of 1" in run(directory, f"apiserver explore {only} {arguments} || [ $? = 1 ]")


def test_tutorial_explore_scenario(directory: Path):
    for name in ("site-crd.yaml", "site.yaml", "api.py", "controller.py", "manifests.py"):
        shutil.copy(ROOT / "examples/faulty_operators" / name, directory)
    for name, code in zip(("sites.py", "test_sites.py"), snippets("explore.md", "python"), strict=False):
        (directory / name).write_text(code)
    assert "1 passed" in run(directory, "pytest")


def test_tutorial_explore_kubebuilder(directory: Path):
    shutil.copytree(ROOT / "examples/website_operator", directory, dirs_exist_ok=True)
    (directory / "bin").mkdir()
    (directory / "bin/manager").symlink_to("../manager.py")
    flags = "--only drift:website/blog:delete:service/blog"
    assert "1 passed" in check_one_property(directory, "Check a Kubebuilder operator", flags)


@pytest.fixture(scope="module")
def libraries(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with kopf and the official client. Only the examples use it, so that it changes no version under test."""
    target = tmp_path_factory.mktemp("libraries")
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", target]
    subprocess.run([*install, "--constraint", ROOT / "constraints.txt", "kopf", "kubernetes"], check=True)
    return target


def test_tutorial_explore_kopf(directory: Path, libraries: Path):
    shutil.copytree(ROOT / "examples/kopf_operator", directory, dirs_exist_ok=True)
    (directory / "bin").symlink_to(libraries / "bin")
    flags = f"--env PYTHONPATH={libraries} --only cleanup:site/blog:object"
    assert "1 passed" in check_one_property(directory, "Check a kopf operator", flags)


def test_tutorial_store(directory: Path):
    commands = snippets("store.md", "sh")[0].replace("kvcluster up", "kvcluster up --base-port 0")
    assert "\nOK\n" in run(directory, f"{commands}kvcluster down")


def test_tutorial_bench(directory: Path):
    commands = "".join(snippets("bench.md", "sh")[:2]).replace("kvcluster up", "kvcluster up --base-port 0")
    assert "1,000,000 of 1,000,000 events delivered" in run(directory, f"{commands}kvcluster down")


def test_tutorial_load(directory: Path, libraries: Path):
    shutil.copytree(ROOT / "examples/load", directory / "examples/load")
    command = snippets("load.md", "sh")[0].replace("--duration 5s", f"--duration 1s --env PYTHONPATH={libraries}")
    assert "time to read them all" in run(directory, f"{command.rstrip()} || [ $? = 3 ]  # 3 is inconclusive")


def test_tutorial_teaching(directory: Path):
    """With simulated nodes, whose lesson begins with a cluster and a Deployment."""
    commands = "".join(snippets("teaching.md", "sh")[3:5]).replace("apiserver up", "apiserver up --port 0")
    assert "deployment.apps/hello created" in run(directory, f"{commands}apiserver down")
