"""Each rule about processes and directories has one function in kvcluster/support. These tests find other ways."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROCESS = "kvcluster/support/process/"
FILES = "kvcluster/support/files/"


@cache
def read_sources() -> dict[str, str]:
    paths = [path for top in ("kvcluster", "apiserver") for path in sorted((ROOT / top).rglob("*.py"))]
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


def find(pattern: str, *, outside: tuple[str, ...]) -> list[str]:
    """Returns the files that match the pattern, except those whose paths begin with one of `outside`."""
    search = re.compile(pattern, re.MULTILINE).search
    return [path for path, text in read_sources().items() if search(text) and not path.startswith(outside)]


def test_one_function_builds_the_command_line_of_python():
    """Any other command line, also that of `multiprocessing`, imports files from the working directory."""
    interpreter = r"sys\.(?<!Path\(sys\.)(?<!dirname\(sys\.)(executable|orig_argv)"
    # A pattern that begins with fixed text is searched much faster than alternatives or a lookbehind.
    for pattern in (
        interpreter,
        r"\"python3?\",\s*\"-",
        "import multiprocessing",
        "from multiprocessing",
        "ProcessPoolExecutor",
    ):
        assert find(pattern, outside=(PROCESS + "interpreter.py",)) == [], pattern


def test_only_a_named_plugin_extends_the_import_path():
    allowed = (PROCESS + "interpreter.py", "apiserver/cli/scheduling.py")
    assert find(r"sys\.path\.(insert|append|extend)", outside=allowed) == []


def test_long_running_processes_are_children_daemons_or_workers():
    """The nodes start the processes of pods, which have a lifecycle of their own. An exec plugin ends within its call."""
    allowed = (PROCESS + "child.py", "apiserver/real_nodes/", "kvcluster/support/kubeconfig/plugins.py")
    assert find(r"subprocess\.Popen\(|create_subprocess_(exec|shell)\(", outside=allowed) == []


def test_only_a_parent_or_the_check_of_the_identity_sends_signals():
    parents = (PROCESS, "apiserver/real_nodes/runtimes/isolation/", "apiserver/sandbox/host_pod_init.py")
    assert find(r"os\.kill(pg)?\(", outside=parents) == []


def test_one_module_identifies_and_measures_processes():
    """The guard and the supervisors of pods cannot, because they have only the standard library."""
    assert (
        find(r"^\s*(import|from) psutil", outside=(PROCESS + "inspection.py", "kvcluster/support/sockets/holders.py"))
        == []
    )
    readers = (PROCESS + "guard.py", "apiserver/sandbox/usage.py")
    assert find(r"\}/statm?\"", outside=readers) == []


OTHER_DIRECTORIES = {
    FILES + "hidden_paths.py": "it checks the parent of all temporary directories",
    FILES + "private_dir.py": "always a new directory with mode 0700, in that parent",
    "apiserver/cli/kind/commands.py": "the user names it, and `export logs` only replaces files in it",
    "apiserver/cli/kind/kubeconfig.py": "the parent of a file that the user names",
    "apiserver/cli/kind/server.py": "the host paths of extraMounts, which hold the user's own files",
    "apiserver/cluster/kubeconfig.py": "the parent of a file that the user names",
    "apiserver/server/audit/log_file.py": "the parent of a file that the user names",
    "apiserver/explore/reporting/artifacts.py": "always a new directory with mode 0700",
    "apiserver/controllers/volume/local_provisioner.py": "volumes, below a directory that has been checked",
    "apiserver/nodes/node_files.py": "below the directory of a node, which has been checked",
    "apiserver/nodes/volumes.py": "below the directory of a pod, which has been checked",
    "apiserver/testing/local_backend/pod_storage.py": "below a private temporary directory",
    "apiserver/nodes/pods/atomic_writer.py": "volumes, below a directory that has been checked",
    "apiserver/real_nodes/": "below the directory of a node or of containerd, which has been checked",
    "apiserver/sandbox/": "mount points in a pod's own namespace",
    "apiserver/testing/operator/services.py": "below a private temporary directory",
    "apiserver/testing/processes/": "below a private temporary directory",
}
"""The modules that create directories without `make_own_dir`, and why these need no check."""


def test_each_directory_for_scripts_or_state_gets_the_owner_check():
    assert find(r"\b(mkdir|makedirs)\(", outside=(FILES + "own_dir.py", *OTHER_DIRECTORIES)) == []
