"""Files with secrets are written only by kvcluster/support/files/private_files.py, which lets nobody else read them, nor pods."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

OTHERS = {
    "apiserver/server/audit/log_file.py LogFile._open": "the audit log: created with mode 0600, then appended to",
    "apiserver/cli/background.py start_process": "the record of temporary directories: created empty, with mode 0600",
    "apiserver/cli/kind/kubeconfig.py _locked": "nothing: the file stays empty",
    "apiserver/envtest/assets.py write_scripts": "scripts with flags, which name secrets only by their files",
    "apiserver/cli/explore/command.py run_explore": "RBAC roles, which name only resources and verbs",
    "apiserver/cli/manifest_check.py run_try": "what is wrong with manifests, for the page of a CI run",
    "apiserver/explore/": "the artifacts, in a directory that only the user can read",
    "apiserver/testing/operator/": "the log of an operator, in a directory that only the user can read",
    "apiserver/testing/processes/": "the log of a process, in a directory that only the user can read",
    "apiserver/cluster/store_access.py StoreAccess._make_certificates": "a certificate without its key",
    "apiserver/nodes/pods/atomic_writer.py": "volumes, whose modes pods choose, in a private directory",
    "apiserver/real_nodes/kubelet/": "volumes, whose modes pods choose, in a private directory",
    "apiserver/nodes/node_files.py Location.overwrite": "a node's public files, such as /etc/hosts, in a private directory",
    "apiserver/real_nodes/runtimes/": "what containers see, their logs, images, and files of the kernel",
    "apiserver/sandbox/": "files of the kernel, and empty mount points",
    "kvcluster/support/kubeconfig/plugins.py _execute": "a plugin's messages, in a directory that only the user can read",
    "kvcluster/support/files/hidden_paths.py remember_file": "nothing: the file stays empty",
    "kvcluster/support/files/result_files.py": "what the callers of `write_result` give it",
    "kvcluster/bench/report/plots.py save_png": "results of load tests",
    "kvcluster/cli/bench.py write_files": "results of load tests",
    "kvcluster/cli/bench_compare.py _compare": "results of load tests",
    "kvcluster/cli/bench_sides.py report_sides": "results of load tests",
    "kvcluster/cli/bench_sweep.py write_sweep": "results of load tests",
    "kvcluster/cli/click_flags.py _write_sections": "no file: `write_text` is a method of click's help formatter",
    "kvcluster/cli/click_flags.py _HelpFormatter.write_text": "no file: it overrides that method",
    "kvcluster/cluster/processes/state.py StateDir._claim": "nothing: the mark of the members' data stays empty",
    "kvcluster/server/restoring.py marking_restore": "nothing: the mark of an unfinished restore stays empty",
    "kvcluster/wal/": "the data directory: created with mode 0600, and synced",
    "kvcluster/support/process/child.py open_log": "the logs of processes: created with mode 0600",
    "kvcluster/support/process/child.py Child.__init__": "nothing: it is a pipe",
    "kvcluster/support/process/daemon.py start_daemon": "the PID of a daemon: created with mode 0600",
    "kvcluster/support/files/file_locks.py acquire_lock_file": "nothing: the file stays empty",
    "kvcluster/support/files/private_dir.py PrivateDir.create_file": "a file with mode 0600, in a private directory",
    "kvcluster/support/files/private_dir.py _record": "paths, which it appends to a file with mode 0600",
    "kvcluster/support/files/private_files.py open_private_file": "what all others use",
    "kvcluster/cluster/processes/reserve.py fill_reserve": "random bytes, which only take up space",
    "kvcluster/support/files/reserved_files.py reserving_file": "nothing: the file stays empty",
}
"""The functions and packages that create files without `open_private_file`, and what these files contain."""


CREATES = re.compile(r"\b(open|open_without_link|write_text|write_bytes|write_result|touch)\(")
"""Only files with this text are parsed, because parsing all takes seconds."""


def _creates_a_file(call: ast.Call) -> bool:
    """Temporary files of `tempfile` do not count, because only their owner can read them."""
    name = call.func.attr if isinstance(call.func, ast.Attribute) else getattr(call.func, "id", "")
    if name in ("open", "open_without_link"):
        given = [*call.args, *(keyword.value for keyword in call.keywords)]
        texts = {node.value for node in given if isinstance(node, ast.Constant) and isinstance(node.value, str)}
        return "O_CREAT" in ast.unparse(call) or any(set(text) <= set("rwxabt+") and text[0] != "r" for text in texts)
    return name in ("write_text", "write_bytes", "write_result") or (name == "touch" and not call.args)


def _creators(node: ast.AST, names: tuple[str, ...] = ()) -> Iterator[str]:
    """The functions that create files."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Call) and _creates_a_file(child):
            yield ".".join(names)
        is_named = isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        yield from _creators(child, (*names, child.name) if is_named else names)


@cache
def _find_all_creators() -> set[str]:
    return {
        f"{path.relative_to(ROOT)} {creator}"
        for top in ("kvcluster", "apiserver")
        for path in sorted((ROOT / top).rglob("*.py"))
        if CREATES.search(text := path.read_text())
        for creator in _creators(ast.parse(text))
    }


def test_only_one_module_writes_files_with_secrets():
    unknown = sorted(creator for creator in _find_all_creators() if not creator.startswith(tuple(OTHERS)))
    advice = (
        "use open_private_file, or say in OTHERS what they write, and call hide_from_pods if pods must not read it:\n"
    )
    assert not unknown, advice + "\n".join(unknown)


@pytest.mark.integration  # some of the exceptions are in applications
def test_each_exception_is_still_needed():
    found = _find_all_creators()
    assert [known for known in OTHERS if not any(creator.startswith(known) for creator in found)] == []
