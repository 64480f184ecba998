"""The compiled build: which modules it has, that it compiles, and that it works without a compiler and without this checkout."""

from __future__ import annotations

import ast
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
CAN_COMPILE = shutil.which("cc") and Path(sysconfig.get_path("include"), "Python.h").exists()
SAMPLE = (
    "tests/kvcluster/apply/test_apply_txn.py",
    "tests/kvcluster/lease/test_lease_lessor.py",
    "tests/kvcluster/member/test_member_requests.py",
    "tests/kvcluster/mvcc/test_mvcc_store.py",
    "tests/kvcluster/raft/test_raft_scripts.py",
    "tests/kvcluster/rpc/test_rpc_unary.py",
    "tests/kvcluster/wal/test_wal_storage.py",
    "tests/kvcluster/watch/test_watch_hub.py",
    "tests/kvcluster/wire/test_wire_pair.py",
    "tests/apiserver/objects/meta/test_meta_apply.py",
    "tests/apiserver/objects/meta/test_meta_typed.py",
    "tests/apiserver/objects/protobuf/test_protobuf_wire.py",
    "tests/apiserver/scheduler/test_scheduler_plugins.py",
    "tests/apiserver/server/registry/test_registry_patches.py",
)
"""At least one quick file of tests for each compiled package. `make test-fast` runs all tests."""

SCRIPT = """
import sys
from apiserver import LocalCluster
from kvcluster import Cluster

with Cluster() as etcd:
    etcd.put("greeting", "hello")
with LocalCluster(nodes=1) as kube:
    kube.apply(sys.argv[1])
    kube.wait("deployment/web", "Available")
"""


@pytest.mark.parametrize("table", ["COMPILED", "INTERPRETED"])
def test_setup_py_names_modules_that_exist(table: str):
    (value,) = (
        node.value
        for node in ast.parse((ROOT / "setup.py").read_text()).body
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == table
    )
    for directory, names in ast.literal_eval(value).items():
        for name in names.split():
            path = ROOT / directory / name
            assert path.is_dir() or path.with_suffix(".py").exists(), path


def choose_compiler(directory: Path) -> dict[str, str]:
    """Returns the variables that select tcc if it can read the headers of this Python, and otherwise none.

    mypyc writes a million lines of C. Even without optimization, gcc needs 100 s for them, and tcc needs 3 s.
    `make test-fast`, which runs every night, always uses the system's compiler.
    """
    if shutil.which("tcc") is None:
        return {}
    header = Path(sysconfig.get_path("include"), "Python.h")
    if subprocess.run(["tcc", "-c", "-xc", header, "-o", directory / "header.o"], capture_output=True).returncode != 0:
        return {}
    # tcc does not know that abort() never returns, and mypyc turns warnings into errors. Only the last flag overrides that.
    wrapper = directory / "compiler"
    wrapper.write_text('#!/bin/sh\nexec tcc "$@" -w\n')
    wrapper.chmod(0o755)
    # By default, the linker gets the flags with which Python was built. tcc rejects those of Debian, such as -Wl,-O1.
    return {"CC": str(wrapper), "LDSHARED": f"{wrapper} -shared"}


@pytest.mark.integration
@pytest.mark.skipif(not CAN_COMPILE, reason="needs a C compiler and the headers of Python")
@pytest.mark.timeout(1800)  # up to three minutes of CPU time, beside all other workers
def test_the_compiled_build_passes_a_sample_of_the_tests(tmp_path: Path):
    """It is compiled without optimization, which takes the C compiler less time."""
    source, installed = tmp_path / "source", tmp_path / "installed"
    for package in ("kvcluster", "apiserver"):
        shutil.copytree(ROOT / package, source / package, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE", "NOTICE"):
        shutil.copy(ROOT / name, source)

    def run_python(*arguments: str | Path, **variables: str) -> str:
        done = subprocess.run([sys.executable, *arguments], cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    offline = ["--no-index", "--no-deps", "--no-build-isolation"]
    compiler = {
        "PATH": os.environ["PATH"],
        "KVCLUSTER_COMPILE": "1",
        "MYPYC_OPT_LEVEL": "0",
        **choose_compiler(tmp_path),
    }
    run_python("-m", "pip", "install", *offline, "--no-compile", "--target", installed, source, **compiler)
    shutil.rmtree(source)

    without_compiler = {"PATH": "", "PYTHONPATH": str(installed)}
    assert " compiled " in run_python("-m", "kvcluster", "--version", **without_compiler)
    run_python("-c", SCRIPT, ROOT / "examples/web.yaml", **without_compiler)

    sample = [ROOT / file for file in SAMPLE]
    pytest_command = ["-m", "pytest", "-p", "no:cacheprovider", "--basetemp", tmp_path / "sample", *sample]
    search_path = os.pathsep.join([str(installed), str(ROOT)])
    run_python(*pytest_command, PYTHONPATH=search_path, KVCLUSTER_TEST_WAIT_S=str(WAIT_S))
