"""`kvcluster bench WORKLOAD`: the flags of the load tester.

Each workload shows only the flags that affect it; names are those of etcd's `benchmark` where the meaning is the same. The load
tester is imported only when a run begins, so that `kvcluster serve` starts fast.

Exit codes: 0 on success; 1 if the run was interrupted, had only errors, or --fail-if is true; 2 for invalid flags.

Upstream: etcd's tools/benchmark/cmd.
"""

# ruff: noqa: PLC0415 - --help and the other commands start faster without the load tester

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, get_args, get_origin

from kvcluster.cli.bench_compare import compare_command
from kvcluster.cli.click_flags import (
    Decorator,
    Group,
    click_type,
    option,
    with_flags,
    with_options,
)
from kvcluster.cli.connection import ConnectionFlags, remove_password_from_argv
from kvcluster.cli.running import fail, run_command
from kvcluster.errors import ConfigError, KvClusterError
from kvcluster.terminal import echo

bench = Group("bench", help="Load-test any etcd v3 server, or the watches of any API server.")

Flag = tuple[Any, Any, str]
"""A flag's (type, default, help). It is named after the field of Plan, unless FLAG_NAMES overrides the name."""

FLAG_NAMES = {
    "duration_s": "--duration",
    "warm_up_s": "--warm-up",
    "timeout_s": "--timeout",
    "scenarios": "--scenario",
    "maximum": "--max",
    "groups": "--endpoints",
    **{f"{name}_file": f"--{name}" for name in ("json", "csv", "html", "png")},
}

COMMON: dict[str, Flag] = {
    "workers": (int, 1, "Number of processes that send requests."),
    "seed": (int, 1, "Seed for choosing keys. The same seed gives the same keys."),
    "timeout_s": (float, 30.0, "Seconds without a response after which the run is aborted."),
}
ETCD: dict[str, Flag] = {
    "conns": (int, 1, "Number of connections."),
    "prefix": (str, "bench/", "Prefix of all keys that are used."),
    "key_size": (int, 16, "Size of a key in bytes."),
    "val_size": (int, 256, "Size of a value in bytes."),
}
TIMED: dict[str, Flag] = {
    "clients": (int, 1, "Number of clients. Each sends its next request after a response."),
    "total": (int, 0, "Number of operations to measure. 0: use --duration."),
    "duration_s": (float, 0.0, "Seconds to measure. 0: 10 seconds, or until --total is reached."),
    "rate": (
        float,
        0.0,
        "Operations to send per second, without waiting for responses. 0: no fixed rate.",
    ),
    "warm_up_s": (float, 1.0, "Seconds to run before measuring."),
}
KEYS: dict[str, Flag] = {
    "key_space_size": (int, 1000, "Number of different keys."),
    "sequential_keys": (bool, False, "Use the keys in order instead of at random."),
}
RANGES: dict[str, Flag] = {
    "consistency": (str, "l", "Consistency of reads: l (linearizable) or s (serializable)."),
    "range_keys": (int, 0, "Number of keys that a read of a prefix returns. 0: read single keys."),
    "range_limit": (int, 0, "Maximum number of keys in one response. 0: no limit."),
}
WRITER: dict[str, Flag] = {
    "clients": (int, 1, "Number of clients that write."),
    "put_total": (int, 1000, "Number of writes."),
    "put_rate": (float, 0.0, "Writes per second. 0: as many as possible."),
    "duration_s": (float, 0.0, "Seconds to write. 0: until --put-total is reached."),
    "warm_up_s": (float, 1.0, "Seconds to write before measuring."),
}
STREAMS: dict[str, Flag] = {"streams": (int, 10, "Number of watch streams.")}
WATCHES: dict[str, Flag] = {
    "watch_per_stream": (int, 10, "Number of watchers on each stream."),
    "watched": (str, "prefix", "What each watcher watches: prefix, key or overlapping (ranges)."),
    "watched_keys": (int, 1000, "Number of different keys that are written."),
    "prev_kv": (bool, False, "Request the previous value with each event."),
    "progress_notify": (bool, False, "Request progress notifications."),
}
SCENARIOS: dict[str, Flag] = {
    "scenarios": (
        list[str],
        [],
        "What happens during the run: old-revision, reconnect, slow, compaction (discards the history of ALL keys) or "
        "leader-change. Can be repeated.",
    ),
    "affected_streams": (int, 0, "Number of streams that old-revision, reconnect or slow affects. 0: all."),
    "outage": (float, 0.25, "Fraction of the run for which watchers are disconnected or slow, from 0 to 0.5."),
    "read_rate": (float, 10.0, "Events per second that a slow watcher reads. 0: none."),
}
KUBE: dict[str, Flag] = {
    "resource": (str, "configmaps", "Kind of object to list, watch and write."),
    "namespace": (str, "bench", "Namespace of the objects. It is created if it does not exist."),
    "objects": (int, 100, "Number of objects that are written."),
    "informers": (int, 10, "Number of informers. Each lists the objects and then watches them."),
    "val_size": (int, 256, "Size of the data in each object in bytes."),
    "endpoints": (str, "", "URLs of the API servers, separated by commas. Default: the server of --kubeconfig."),
    "kubeconfig": (str, "", "File with the address and the credentials, as for kubectl."),
    "token_file": (str, "", "File with a bearer token."),
    "ca_file": (str, "", "CA file for verifying the server's certificate."),
}
_UNARY = {**COMMON, **ETCD, **TIMED}
WORKLOADS: dict[str, tuple[str, dict[str, Flag]]] = {
    "put": ("Measure writes.", {**_UNARY, **KEYS}),
    "range": ("Measure reads of single keys or of a prefix.", {**_UNARY, **KEYS, **RANGES}),
    "txn": (
        "Measure transactions.",
        {**_UNARY, **KEYS, "mode": (str, "create", "create (new keys) or cas (compare and swap).")},
    ),
    "mixed": (
        "Measure reads and writes together.",
        {**_UNARY, **KEYS, **RANGES, "read_ratio": (float, 0.5, "Fraction of reads, from 0 to 1.")},
    ),
    "watch": (
        "Measure how many events per second reach watchers.",
        {**COMMON, **ETCD, **WRITER, **STREAMS, **WATCHES, **SCENARIOS},
    ),
    "watch-latency": ("Measure the time from a write to its event.", {**COMMON, **ETCD, **WRITER, **STREAMS}),
    "lease": ("Measure keep-alives of leases.", {**_UNARY, "leases": (int, 100, "Number of leases.")}),
    "kube-watch": ("Measure watches of a Kubernetes API server.", {**COMMON, **WRITER, **KUBE}),
}

OutputFile = Path | None
OUTPUT: dict[str, Flag] = {
    "runs": (int, 1, "Number of times to run the test. --json then has all results, for `compare`."),
    "server_pid": (
        list[int],
        [],
        "PID of a local server, to report its CPU time and memory. Can be repeated.",
    ),
    "json_file": (OutputFile, None, "Write the result as JSON."),
    "csv_file": (OutputFile, None, "Write the timeline as CSV."),
    "html_file": (OutputFile, None, "Write an HTML page with plots (needs matplotlib)."),
    "png_file": (OutputFile, None, "Write the plots as a PNG file (needs matplotlib)."),
    "fail_if": (list[str], [], "Exit with code 1 if this is true, such as 'p99_ms > 20'. Can be repeated."),
    "delete": (bool, False, "Delete the keys of the test afterwards."),
    "dask": (str, "", "Address of a Dask scheduler to run the workers on (needs the package distributed)."),
    "no_progress": (bool, False, "Do not print progress."),
}


def build_option(name: str, flag_type: Any, default: Any, help_text: str, *, envvar: str | None = None) -> Decorator:
    """Builds the option for a flag. A list can be repeated."""
    flag = FLAG_NAMES.get(name, f"--{name.replace('_', '-')}")
    if get_origin(flag_type) is list:
        attributes = {"type": get_args(flag_type)[0], "multiple": True, "callback": lambda _, __, values: list(values)}
    else:
        attributes = {"is_flag": True} if flag_type is bool else {"type": click_type(flag_type)}
    return option(flag, name, default=default, help=help_text, envvar=envvar, **attributes)


def _add_command(workload: str, help_text: str, fields: dict[str, Flag]) -> None:
    options = [build_option(name, *flag) for name, flag in (fields | OUTPUT).items()]
    if "endpoints" not in fields:  # kube-watch has the connection flags of an API server
        options.insert(0, with_flags("connection", ConnectionFlags))

    @bench.command(workload, help=help_text)
    @with_options(*options)
    def command(**values: Any) -> None:
        sys.exit(run_bench(workload, values))


for _name, (_help, _fields) in WORKLOADS.items():
    _add_command(_name, _help, _fields)

bench.add_command(compare_command)


def run_bench(workload: str, values: dict[str, Any]) -> int:
    """Runs a workload and returns the exit code. `values` holds the fields of Plan and the flags in OUTPUT."""
    from kvcluster.bench.report import parse_condition

    output = {name: values.pop(name) for name in OUTPUT}
    try:
        conditions = [parse_condition(expression) for expression in output["fail_if"]]
        plan = build_plan(workload, values, output)
        if output["runs"] < 1:
            raise ConfigError(f"--runs must be at least 1, not {output['runs']}")
        check_files(output)
    except ConfigError as error:
        return fail(str(error), 2)

    async def run() -> int:
        runs, code = await _run_repeatedly(plan, output)
        if not runs:
            return code
        code = max(code, _write(runs, output))
        for condition in conditions:
            if failure := next(filter(None, map(condition.failure, runs)), None):
                code = fail(failure, 1)
        return max(code, await delete_test_keys(plan)) if output["delete"] else code

    return run_command(run, KvClusterError, OSError)


def build_plan(workload: str, values: dict[str, Any], output: Mapping[str, Any]) -> Any:
    """Returns the bench.Plan for the values of a workload's flags. Raises ConfigError."""
    from kvcluster.bench import Plan

    if "connection" in values:
        values.update(read_connection(values.pop("connection")))
    endpoints = split_endpoints(values.pop("endpoints"))
    values.update(workload=workload, clock="time" if output["dask"] else "perf_counter")  # Plan validates them
    return Plan(endpoints=endpoints, server_pids=list(output["server_pid"] or ()), **values)


def split_endpoints(urls: str) -> list[str]:
    return [url.strip() for url in urls.split(",") if url.strip()]


async def delete_test_keys(plan: Any) -> int:
    """Deletes the keys of a bench.Plan, and returns the exit code."""
    from kvcluster.bench import LoadError, delete_keys

    try:
        echo(f"Deleted {await delete_keys(plan):,} keys.")
    except LoadError as error:
        return fail(str(error), 1)
    return 0


def read_connection(flags: ConnectionFlags) -> dict[str, Any]:
    """Returns the fields of Plan that the connection flags set, with `endpoints` as one string. Raises ConfigError."""
    tls, (user, password) = flags.tls(), flags.read_credentials()
    remove_password_from_argv(password)
    return {"endpoints": flags.endpoints, **tls._asdict(), "user": user, "password": password}


def check_files(output: Mapping[str, Any]) -> None:
    """Checks before the run whether the requested files can be written."""
    paths = [path for name in ("json_file", "csv_file", "html_file", "png_file") if (path := output[name]) is not None]
    for path in paths:
        if not path.absolute().parent.is_dir():
            raise ConfigError(f"{path}: the directory {path.absolute().parent} does not exist")
        if path.is_dir():
            raise ConfigError(f"{path} is a directory; give the name of a file")
        if sum(other.resolve() == path.resolve() for other in paths) > 1:
            raise ConfigError(f"{path} is given for two formats; each needs its own file")
    if output["html_file"] or output["png_file"]:
        from kvcluster.bench.report import require_matplotlib

        require_matplotlib()


async def _run_repeatedly(plan: Any, output: Mapping[str, Any]) -> tuple[list[dict[str, Any]], int]:
    """Runs a bench.Plan --runs times, or until a run fails. Returns the results so far as JSON, and the exit code."""
    from kvcluster.bench import progress_display, run_on_dask, run_plan

    runs: list[dict[str, Any]] = []
    for number in range(1, output["runs"] + 1):
        try:
            with progress_display(plan, quiet=output["no_progress"]) as on_progress:
                if output["dask"]:
                    result = await run_on_dask(plan, output["dask"], on_progress)
                else:
                    result = await run_plan(plan, on_progress)
        except asyncio.CancelledError:
            return runs, fail("stopped by the user before the measurement", 1)
        except (KvClusterError, OSError) as error:
            return runs, fail(str(error) or type(error).__name__, 1)
        runs.append(result.to_json())
        if result.interrupted or (result.errors and not result.operations):
            return runs, 1
        if output["runs"] > 1:
            echo(
                f"Run {number} of {output['runs']}: {result.throughput:,.0f} {result.unit}/s, {result.errors:,} errors"
            )
    return runs, 0


def _write(runs: list[dict[str, Any]], output: Mapping[str, Any]) -> int:
    """Writes the report to stdout, and the requested files. With several runs, only the JSON file has them all."""
    from kvcluster.bench.report import build_csv, build_html, build_text, draw_png, encode_json, median_run, spread_text

    result = median_run(runs)
    if len(runs) > 1 and not result["interrupted"]:
        echo("\nThe run with the median throughput:\n")
    echo(build_text(result), end="")
    if len(runs) > 1:
        echo(f"\n{spread_text(runs)}", end="")
    try:
        if output["json_file"]:
            output["json_file"].write_text(encode_json(runs if output["runs"] > 1 else result))
        if output["csv_file"]:
            output["csv_file"].write_text(build_csv(result))
        if output["html_file"]:
            output["html_file"].write_text(build_html(result))
        if output["png_file"]:
            draw_png(result, output["png_file"])
    except OSError as error:
        return fail(f"{error.filename}: {error.strerror}", 1)
    return 0
