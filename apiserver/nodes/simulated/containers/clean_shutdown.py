"""Decides which simulated containers exit with 0 when their pod is deleted, without a rule or an annotation. Pure functions."""

from __future__ import annotations

from apiserver.nodes.runtime import short_name
from apiserver.objects import api

_CLEAN_STOP_SIGNALS = {
    "caddy": ("SIGTERM",),  # 2.6.2
    "haproxy": ("SIGUSR1", "SIGTERM"),  # 2.6.12, with -W as in its image
    "httpd": ("SIGWINCH", "SIGTERM"),  # 2.4.72
    "mariadb": ("SIGTERM",),  # 10.11
    "memcached": ("SIGTERM",),  # 1.6.18
    "nginx": ("SIGQUIT", "SIGTERM"),  # 1.22.1
    "postgres": ("SIGINT", "SIGTERM"),  # 15.18
    "redis": ("SIGTERM",),  # 7.0.15
    "traefik": ("SIGTERM",),  # 3.7.1
}
"""The signals on which each server was seen to exit with 0, beginning with the stop signal of its official image.

Run a server before you add it, because not all servers handle their stop signal: SIGTERM kills registry 2.8.2.
"""


def shuts_down_cleanly(pod: api.Pod, container: api.Container) -> bool:
    """Returns whether a main container or a sidecar is a known server that exits with 0 when its pod is deleted.

    That is never assumed in a pod that is meant to complete. There, an image such as nginx stands in for the real
    work, and the exit code 0 would complete a Job whose pod was interrupted.
    """
    if (pod["spec"].get("restartPolicy") or "Always") != "Always":
        return False
    signals = _CLEAN_STOP_SIGNALS.get(short_name(container.get("image", "")))
    if signals is None or not _runs_entrypoint(container):
        return False
    stop_signal = (container.get("lifecycle") or {}).get("stopSignal")
    return not stop_signal or stop_signal in signals


def _runs_entrypoint(container: api.Container) -> bool:
    """Returns whether a container runs its image's server. Args that do not begin with a flag name another program."""
    if container.get("command"):
        return False
    arguments = container.get("args")
    return not arguments or arguments[0].startswith("-")
