"""Compiles the packages with most of the work, if KVCLUSTER_COMPILE=1. Otherwise nothing is compiled.

docs/reference/compiled-build.md describes that build.
"""

import os
import sys
from pathlib import Path
from typing import Any

from setuptools import setup

# pip checks `requires-python` only after setuptools has read the version from our source, which an older Python cannot parse.
if sys.version_info < (3, 15):
    sys.exit("kvcluster needs Python 3.15 or newer: get it from python.org or with `uv python install 3.15`.")

COMPILED = {
    "kvcluster": "version raft mvcc lease watch apply member wire rpc wal",
    "kvcluster/client": "codec",
    "kvcluster/support/configuration": "go_durations",
    "kvcluster/support/encoding": "varints",
    "kvcluster/server": "connections",
    "apiserver/client": "objects",
    "apiserver/objects/meta": "causes codec objects patches result_cache selectors strategic typed",
    "apiserver/objects/meta/apply": "apply_merge compare field_set managed_fields overlay shape",
    "apiserver/objects/meta/values": "names quantity times",
    "apiserver/objects/kinds": "resource_lists catalogs decoding features fields metadata strategy",
    "apiserver/objects/kinds/core": "pod pod_subresources pod_update",
    "apiserver/objects/kinds/pod_template": "containers environment placement resources template volumes",
    "apiserver/objects/semantics": "nodes port_conflicts resizing resources",
    "apiserver/objects/protobuf": "decoder encoder envelope wire",
    "apiserver/server/registry": "metadata writes",
    "apiserver/server/storage": "interning",
    "apiserver/scheduler": "cache framework queue",
    "apiserver/scheduler/cycle": "cycle plugin_table resource_pass uncached_plugins",
    "apiserver/scheduler/runtime": "plugin_results profile",
    "apiserver/scheduler/plugins/helpers": "pod_counts",
    "apiserver/scheduler/plugins": "balanced_allocation basic image_locality inter_pod_affinity node_affinity "
    "node_resources_fit pod_topology_spread",
}
"""{directory: modules and packages in it}: where the servers spend their time, apart from coroutines.

No compiled module has a coroutine: mypyc 2.5 throws an error into one with a deprecated call, which fails under `-W error`.
mypyc also makes coroutines no faster, and rejects asynchronous generators and weak references to its classes. So the API server's
packages that wait for the store or for clients stay Python. The same is true of the classes that they use all the time, such as
requests and the watch cache: compiled, their attributes take interpreted code longer to read.

A compiled class must not inherit from an interpreted exception: its instances crash the garbage collector. Such classes are in
the modules `errors`.

scheduler/runtime/plugin_calls stays Python, because the watchdog looks for its frames to name a plugin that hangs."""

INTERPRETED = {
    "kvcluster/apply": "attributes auth membership",
    "kvcluster/wal": "backlog files recovery snapshot_file",
    "kvcluster/lease": "snapshot",
    "kvcluster/member": "backup disk_status force_new_cluster incoming_snapshot leadership membership restore "
    "snapshot_receiver",
    "kvcluster/mvcc": "converted deferred_free hashing walk",
    "kvcluster/raft": "confchange confstate sanity storage",
    "kvcluster/rpc": "auth cluster downgrade election health learner lock maintenance methods passwords range_stream recipe "
    "reflection snapshot status tokens version",
}
"""Modules of these packages that stay Python, because they run seldom: each would cost a second of compile time.

raft/storage runs often, but interpreted classes, such as those of other projects, cannot inherit from compiled ones."""

PART_LINES = 50_000
"""The C compiler reads a megabyte of common headers for each file, so modules share files of about this length.

It needs some hundred megabytes for one. With all modules in one file, it would need gigabytes."""

MYPY_CONFIG = """
[mypy]
python_version = 3.15

[mypy-apiserver.cluster,kvcluster.cluster]
follow_imports = skip
"""
"""The settings of pyproject.toml do not apply, because their plugin works only with our pinned mypy, and is not in the sdist.

The two packages are skipped, because they import nearly all others."""


def compile_options() -> dict[str, Any]:
    if not {"bdist_wheel", "editable_wheel", "build_ext"} & set(sys.argv):  # pip asks first what it must install
        return {"setup_requires": ["mypy>=2.5,<3"]}
    from mypyc.build import mypycify

    interpreted = {Path(directory, f"{name}.py") for directory, names in INTERPRETED.items() for name in names.split()}
    modules = [
        str(module)
        for directory, names in COMPILED.items()
        for path in (Path(directory, name) for name in names.split())
        for module in (sorted(path.rglob("*.py")) if path.is_dir() else [path.with_suffix(".py")])
        if module not in interpreted and module.name != "__init__.py"
    ]
    config = Path("build/mypy.ini")
    config.parent.mkdir(exist_ok=True)
    config.write_text(MYPY_CONFIG)
    # The dependencies are not installed where pip builds, so the types of modules that use them are incomplete there.
    # --no-site-packages gives the same result in an environment that has them.
    flags = [
        f"--config-file={config}",
        "--no-site-packages",
        "--follow-imports=silent",
        "--disable-error-code=import-not-found",
        "--disable-error-code=import-untyped",
    ]
    # Level 2 takes the C compiler 40 % longer. The test of this build uses level 0.
    level = os.environ.get("MYPYC_OPT_LEVEL", "1")
    library, *stubs = mypycify(
        [*flags, *modules], opt_level=level, debug_level="0", multi_file=True, group_name="kvcluster"
    )
    library.sources = join_sources(library.sources)
    return {"ext_modules": [library, *stubs]}


def join_sources(paths: list[str]) -> list[str]:
    """Writes files that include the generated ones, PART_LINES lines each, and returns their paths."""
    parts: list[list[str]] = [[]]
    lines = 0
    for path in paths:
        if lines > PART_LINES:
            parts.append([])
            lines = 0
        lines += len(Path(path).read_text().splitlines())
        parts[-1].append(path)
    joined = [Path("build", f"part{number}.c") for number in range(len(parts))]
    for file, part in zip(joined, parts, strict=True):
        file.write_text("".join(f'#include "{Path(path).name}"\n' for path in part))
    return [str(file) for file in joined]


setup(**compile_options() if os.environ.get("KVCLUSTER_COMPILE") == "1" else {})
