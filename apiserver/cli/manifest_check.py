"""`apiserver try`: validates manifests by applying them to a new cluster, and prints the findings."""

from __future__ import annotations

import traceback
from collections.abc import Sequence
from pathlib import Path

from apiserver.cli.clients import KNOWN_ERRORS
from apiserver.cli.exit_codes import INVALID, NOT_RUN, UNKNOWN
from apiserver.cli.running import fail
from apiserver.client import ManifestError
from apiserver.config import ApiServerConfig
from apiserver.diagnosis.verdicts import Verdict
from apiserver.features import KubernetesVersion
from apiserver.manifest_check.check import check_manifests
from apiserver.manifest_check.files import Finding, read_manifests
from apiserver.manifest_check.formats import FORMATS, find_verdict, to_markdown
from apiserver.manifest_check.needs import DEFAULT_SCHEDULER, list_schedulers
from apiserver.scheduler import ProfileConfig, SchedulerConfig
from apiserver.testing.local_backend import LocalBackend
from kvcluster.cli.running import UsageError, run_command
from kvcluster.support.terminal import echo, log_to_terminal
from kvcluster.virtual_time.virtual_clock import VirtualClock

SERVER = ApiServerConfig(disabled_admission=("IgnoredObjects",))
"""Server settings that suppress warnings about features that only this cluster lacks, such as an Ingress controller."""
CONTROLLERS = ("*", "-ttl-after-finished-controller")
"""A failed Job must still exist when the manifests are diagnosed."""


def run_try(
    sources: Sequence[Path],
    nodes: int,
    devices: Sequence[str],
    services: Sequence[str],
    output: str,
    summary: Path | None,
    version: KubernetesVersion,
    *,
    is_strict: bool = False,
) -> int:
    """Runs `apiserver try`. Returns the exit code: 0, INVALID, NOT_RUN or UNKNOWN.

    Args:
        devices: The devices of each node.
        services: The values of `--service`.
        output: A key of FORMATS.
        summary: A file to append a Markdown report to.
        is_strict: Whether warnings count as mistakes, and unknown readiness fails the check.
    """
    log_to_terminal("ERROR")  # the findings already cover the controllers' warnings
    clock = VirtualClock("manual")

    async def command() -> int:
        # Ours stands in for every other scheduler, so that the other checks of its pods run.
        schedulers = {DEFAULT_SCHEDULER, *list_schedulers([manifest.object for manifest in inputs.manifests])}
        async with LocalBackend(
            nodes=nodes,
            version=version,
            devices=devices,
            time=clock,
            seed=1,
            server=SERVER,
            tune_gc=True,
            controllers=CONTROLLERS,
            scheduler=SchedulerConfig(profiles=tuple(ProfileConfig(name=name) for name in sorted(schedulers))),
        ) as cluster:
            routes = dict(service.partition("=")[::2] for service in services)
            for name, url in routes.items():
                try:
                    cluster.api_server.service_addresses.set_override(name, url)
                except ValueError as error:
                    raise UsageError(f"--service: {error}") from error
            await cluster.wait_ready()
            findings = inputs.findings + await check_manifests(cluster, inputs.manifests, routes)
            assumptions = cluster.reports.read_assumptions().without_plain_servers()
        if is_strict:
            findings = [*map(_count_warning_as_mistake, findings)]
        echo(FORMATS[output](inputs, findings, assumptions))
        if summary is not None:
            with summary.open("a") as file:
                file.write(to_markdown(" ".join(map(str, sources)), inputs, findings, assumptions))
        return {Verdict.NOT_READY: INVALID, Verdict.UNKNOWN: UNKNOWN if is_strict else 0}.get(find_verdict(findings), 0)

    try:
        # Read outside the event loop, so that Ctrl-C interrupts a read from stdin.
        inputs = read_manifests(sources)
        return run_command(
            command,
            *KNOWN_ERRORS,
            ManifestError,
            prog="apiserver",
            new_event_loop=clock.new_event_loop,
            error_code=NOT_RUN,
        )
    except ManifestError as error:
        return fail(str(error), NOT_RUN)
    except Exception:  # unexpected, so print the traceback
        traceback.print_exc()
        return NOT_RUN


def _count_warning_as_mistake(finding: Finding) -> Finding:
    return finding._replace(is_mistake=True, is_unknown=False) if finding.problem == "warning" else finding
