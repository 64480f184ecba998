"""Python loads most packages only when they are first needed, so that tests and commands start quickly.

The tests look at the names of the loaded modules, not at the time. tests/kvcluster/cli has the same test for a member.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.helpers.ports import free_ports
from tests.helpers.processes import RUN_PYTEST, list_modules

ROOT = Path(__file__).resolve().parents[2]

RARELY_NEEDED = {
    "aiohttp", "apiserver.objects.kinds.custom.resources", "apiserver.objects.meta.cel",
    "apiserver.objects.meta.structural", "bcrypt", "click", "cryptography", "grpc", "jwt", "kvcluster.bench",
    "prometheus_client", "re2", "rich", "uvloop", "yaml",
}  # fmt: skip

EXTRAS = ("apiserver.dashboard", "apiserver.manifest_check", "apiserver.real_nodes", "apiserver.scheduler.dra.devices")
"""Applications, and the DRA allocator."""

START_A_CLUSTER = """
import asyncio, sys
from apiserver import LocalCluster

async def main():
    async with LocalCluster(nodes=1) as cluster:
        print(*sys.modules)

asyncio.run(main())
"""


@pytest.mark.parametrize("package", ["kvcluster", "apiserver"])
def test_importing_a_package_does_not_load_its_modules(package: str):
    found = list_modules(f"import {package}, sys; print(*sys.modules)")
    ours = {name for name in found if name.startswith(("kvcluster.", "apiserver."))}
    assert not ours
    assert "asyncio" not in found


def test_the_command_line_does_not_load_the_commands():
    """A cluster runs each of its parts as a process with one command, which must not load the modules of the other commands."""
    found = list_modules("import apiserver.cli.app, sys; print(*sys.modules)")
    ours = {name for name in found if name.startswith("apiserver.")}
    assert ours <= {name for name in ours if name.split(".")[1] in ("cli", "config", "features")}
    assert not ((RARELY_NEEDED | {"importlib.metadata"}) - {"click"}) & found


def test_a_cluster_loads_its_parts_when_it_starts():
    found = list_modules("from apiserver import LocalCluster; import sys; print(*sys.modules)")
    assert not {"apiserver.controllers.manager", "apiserver.objects.kinds.builtin", "kvcluster.raft"} & found


@pytest.mark.parametrize(
    "client", [pytest.param("real_nodes.kubelet", marks=pytest.mark.integration), "scheduler.scheduler"]
)
def test_clients_do_not_load_the_rules_of_kinds(client: str):
    found = list_modules(f"import apiserver.{client}, sys; print(*sys.modules)")
    assert "apiserver.objects.semantics" in found
    assert not {name for name in found if name.startswith("apiserver.objects.kinds.")}


@pytest.mark.integration
def test_a_cluster_does_not_load_rarely_needed_modules():
    found = list_modules(START_A_CLUSTER)
    assert "apiserver.server" in found
    assert not RARELY_NEEDED & found
    assert not [name for name in found if name.startswith(EXTRAS)]
    assert (
        not {
            "hpack",
            "kvcluster.rpc.methods",
            "kvcluster.wal",
            "apiserver.objects.kinds.apps.deployment",
            "apiserver.objects.kinds.documents.openapi",
        }
        & found
    )


APPLY_A_CONFIG_MAP = """
import sys
import apiserver.testing.fixtures.clusters
from apiserver import LocalCluster

with LocalCluster(time="manual", seed=apiserver.testing.fixtures.clusters.SEED) as kube:
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    kube.wait("configmap/settings")
    kube.reset()
print(*sys.modules)
"""
COMPONENTS = ("apiserver.controllers.", "apiserver.scheduler.", "apiserver.nodes.", "apiserver.diagnosis")
SETTINGS_AND_INITIAL_OBJECTS = {
    "controllers.catalog", "controllers.controller", "controllers.initial_objects",
    "scheduler.config", "scheduler.config.config", "scheduler.config.extender_config",
    "nodes.registration", "nodes.reports", "nodes.reports.node_conditions", "nodes.reports.pod_conditions",
    "nodes.simulated", "nodes.simulated.devices", "nodes.simulated.devices.device_presets",
    "nodes.simulated.devices.devices", "nodes.simulated.node", "nodes.simulated.node.addresses",
    "nodes.simulated.node.node_objects", "nodes.simulated.node.node_specs",
    "nodes.reports.assumptions",  # the record is part of each snapshot
}  # fmt: skip


@pytest.mark.integration
def test_a_test_of_a_config_map_loads_no_component_and_no_diagnosis():
    loaded = list_modules(APPLY_A_CONFIG_MAP)
    ours = {name.removeprefix("apiserver.") for name in loaded if name.startswith(COMPONENTS)}
    assert ours == SETTINGS_AND_INITIAL_OBJECTS


USE_THE_FIXTURE_ETCD = """
import sys
from urllib.request import urlopen

def test(etcd):
    etcd.put(b"key", b"value")
    urlopen(f"{etcd.url}/health").close()
    print(*sys.modules)
"""


@pytest.mark.integration
def test_the_fixture_etcd_and_its_health_check_load_no_large_package(tmp_path: Path):
    (tmp_path / "test_user.py").write_text(USE_THE_FIXTURE_ETCD)
    found = set(subprocess.check_output([*RUN_PYTEST, "-s", "test_user.py"], cwd=tmp_path, text=True).split())
    assert "kvcluster.server.http.health" in found
    assert not RARELY_NEEDED & found


THE_SMALLEST_TEST = """
import sys
import freezegun

def test(kube):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    print(*sys.modules, end="\\nfrozen: ")
    with freezegun.freeze_time():
        print(*sys.modules)
"""
PACKAGES_OF_THE_SMALLEST_TEST = {
    "apiserver": "applications client cluster config controllers errors features nodes objects protocols sandbox scheduler "
    "server testing",
    "kvcluster": "apply auth client cluster config embedded errors harness lease links member mvcc pb peer pytest_plugin "
    "raft server steps support testing virtual_time watch wire",
}


@pytest.mark.integration
def test_the_smallest_test_with_kube_loads_only_the_packages_that_it_needs(tmp_path: Path):
    (tmp_path / "test_user.py").write_text(THE_SMALLEST_TEST)
    output = subprocess.check_output([*RUN_PYTEST, "-s", "test_user.py"], cwd=tmp_path, text=True)
    loaded, frozen = (set(names.split()) for names in output.split("frozen: "))

    for top, packages in PACKAGES_OF_THE_SMALLEST_TEST.items():
        assert {name.split(".")[1] for name in loaded if name.startswith(f"{top}.")} == set(packages.split())
    assert not (RARELY_NEEDED - {"yaml"}) & loaded

    # freezegun resolves the lazy imports of all loaded modules.
    assert not {"apiserver.cli", "apiserver.objects.meta.cel", "click", "grpc", "jwt", "re2", "rich"} & frozen


REQUEST_FROM_APISERVER_UP = """
import os, signal, socket, ssl, sys, threading
import apiserver.cli

def load_system_cas(context):
    if os.environ.get("SSL_CERT_FILE") != os.devnull:
        print("system-CAs", file=sys.__stdout__)

def request_when_ready():
    ready.readline()
    from apiserver.client import load_kubeconfig
    tls = load_kubeconfig("kubeconfig").ssl_context
    with tls.wrap_socket(socket.create_connection(("127.0.0.1", {port})), server_hostname="127.0.0.1") as connection:
        connection.sendall(b"GET /api/v1/pods HTTP/1.0\\r\\n\\r\\n")
        print(connection.recv(12).decode(), *sys.modules, file=sys.__stdout__, flush=True)
    os.kill(os.getpid(), signal.SIGTERM)

ssl.SSLContext.set_default_verify_paths = load_system_cas
ready, sys.stdout = map(open, os.pipe(), "rw")
threading.Thread(target=request_when_ready, daemon=True).start()
sys.argv = ["apiserver", "up", "--json", "--nodes=1", "--port={port}", "--kubeconfig=kubeconfig"]
apiserver.cli.main()
"""


@pytest.mark.integration
def test_apiserver_up_loads_no_cas_and_no_rarely_needed_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    (port,) = free_ports(1)
    found = list_modules(REQUEST_FROM_APISERVER_UP.format(port=port))
    assert "200" in found
    assert not {"system-CAs", "grpc", "jwt", "matplotlib", "prometheus_client", "re2"} & found


def test_each_import_inside_a_function_has_a_reason():
    """Ruff demands the `noqa`, but accepts it without a reason."""
    files = [path for top in ("kvcluster", "apiserver") for path in (ROOT / top).rglob("*.py")]
    assert not [path for path in files if re.search(r"PLC0415(?!(, \w+)* - \S)", path.read_text())]


IMPORT = re.compile(r"^\s*(?:lazy )?from ((?:apiserver|kvcluster)[\w.]*) import (\([^)]*\)|[^\n]*)", re.M)


def imports(text: str) -> Iterator[tuple[str, list[str]]]:
    """(package, the words of one imported name), such as ("apiserver.objects.meta", ["has", "as", "has_field"])."""
    for package, names in IMPORT.findall(text):
        for name in names.strip("()").split(","):
            if name.strip():
                yield package, name.split()


@pytest.mark.integration
def test_packages_offer_only_names_that_others_import():
    """Ruff does not report unused imports there, because offering names is what they are for. Public packages have __all__."""
    directories = ("apiserver", "kvcluster", "tests", "benchmarks", "examples", "tools")
    texts = {path: path.read_text() for top in directories for path in (ROOT / top).rglob("*.py")}
    used = {(package, words[0]) for text in texts.values() for package, words in imports(text)}
    wrong = []
    for path, text in texts.items():
        if (
            path.name != "__init__.py"
            or "__all__" in text
            or path.parts[len(ROOT.parts)] not in ("apiserver", "kvcluster")
        ):
            continue
        own = ".".join(path.relative_to(ROOT).parent.parts)
        # Lazy exports are used as attributes of the package, because an import would load them.
        eager_imports = imports(text.replace("lazy from", "#"))
        offered = {words[-1] for package, words in eager_imports if package.startswith(f"{own}.")}
        unused = sorted(name for name in offered if (own, name) not in used and text.count(name) == 1)
        wrong += [f"{path.relative_to(ROOT)}: nobody imports {name}" for name in unused]
    assert not wrong, "\n".join(wrong)


LONG_STRING_OR_COMMENT = re.compile(r'"""(?s:.*?)"""|# .*')


def list_imported_names(source: str) -> Iterator[tuple[str, str]]:
    """(module, name) for each import from this project, except in docstrings. Parsing all modules would take seconds."""
    for module, words in imports(LONG_STRING_OR_COMMENT.sub("", source)):
        yield module, words[0]


@pytest.mark.integration
def test_no_modules_import_each_other():
    """Imports inside of functions count, too. So do the drivers and workloads that the load tester imports by name."""
    files = [path for top in ("kvcluster", "apiserver") for path in sorted((ROOT / top).rglob("*.py"))]
    names = {".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path for path in files}
    imports: dict[str, set[str]] = {name: set() for name in names}
    for name, path in names.items():
        for module, imported_name in list_imported_names(path.read_text()):
            submodule = f"{module}.{imported_name}"
            imported = submodule if submodule in names else module
            if imported in names and imported != name:
                imports[name].add(imported)
        if name.startswith("kvcluster.bench."):
            quoted_names = re.findall(r'"(kvcluster\.bench\.[\w.]+)"', path.read_text())
            imports[name].update(quoted_names)
        if name.startswith("kvcluster.bench.workloads."):
            imports["kvcluster.bench.workloads"].add(name)  # `import_workload` computes these names
    TopologicalSorter(imports).prepare()  # raises CycleError with the modules
