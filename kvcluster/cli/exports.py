"""The shell commands that `env` and `up` print, which also remove what they have set for an earlier cluster.

Only a cluster with TLS needs etcdctl's TLS variables. If they stayed in the shell, ETCDCTL_INSECURE_SKIP_TLS_VERIFY would
turn off the verification of every later server. But the user may have set the same variables on purpose. So the shell
gets one more variable, RECORD_VARIABLE, which says what these commands have set.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import parse_qsl, urlencode

from kvcluster.support.shell import format_command, format_export

TLS_VARIABLES = (
    "ETCDCTL_CACERT",
    "ETCDCTL_CERT",
    "ETCDCTL_KEY",
    "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
    "ETCDCTL_INSECURE_TRANSPORT",
)
"""The variables that `etcdctl_environment` returns for some clusters, and not for others."""
RECORD_VARIABLE = "KVCLUSTER_TLS_EXPORTS"
"""The names and values of the TLS variables that were exported last, encoded as the query of a URL."""


def find_earlier_exports(environment: Mapping[str, str]) -> list[str]:
    """Returns the names of the TLS variables that `env` or `up` has set and the user has not changed, and of their record."""
    if RECORD_VARIABLE not in environment:
        return []
    recorded = dict(parse_qsl(environment[RECORD_VARIABLE]))
    unchanged = [name for name in TLS_VARIABLES if name in recorded and environment.get(name) == recorded[name]]
    return [*unchanged, RECORD_VARIABLE]


def format_exports(variables: Mapping[str, str], environment: Mapping[str, str]) -> str:
    """Returns the lines that set `variables` in a shell that has `environment`, and unset the TLS variables of earlier lines."""
    earlier = find_earlier_exports(environment)
    record = {}
    for name in TLS_VARIABLES:
        is_set_by_user = name not in earlier and environment.get(name) == variables.get(name)
        if name in variables and not is_set_by_user:
            record[name] = variables[name]
    exports = dict(variables)
    if record:
        exports[RECORD_VARIABLE] = urlencode(record, safe="/")

    lines = [format_export(name, value) for name, value in exports.items()]
    if stale := [name for name in earlier if name not in exports]:
        lines.append(format_command("unset", *stale))
    return "\n".join(lines)
