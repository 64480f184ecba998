"""Removes the cgroup from the OCI configuration of a container, before a rootless runc creates that container.

An ordinary user may create cgroups only where systemd has delegated them. That needs cgroup v2 and a user session, which a
CI job often lacks. runc does without a cgroup if the configuration has neither a cgroup path nor limits, and rootless Docker
and Podman rely on that. But since version 2, containerd's CRI always sets both.
"""

import json
import sys


def main() -> None:
    """Rewrites the configuration in the bundle. The arguments of this process are those of `runc create`."""
    bundle = sys.argv[sys.argv.index("--bundle") + 1]
    path = f"{bundle}/config.json"
    with open(path, encoding="utf-8") as file:
        config = json.load(file)
    config["linux"].pop("cgroupsPath", None)
    config["linux"].pop("resources", None)
    with open(path, "w", encoding="utf-8") as file:
        json.dump(config, file)
