"""The Kubernetes version of a data directory.

An older version would hide the resources that it lacks, and drop the fields that it lacks whenever it writes an object.
So a data directory records its version, which can only increase. That record also proves that the directory is a cluster's.
"""

from __future__ import annotations

import os
from pathlib import Path

from apiserver.features import DEFAULT_VERSION, RELEASES, KubernetesVersion
from kvcluster.support.errors import ConfigError
from kvcluster.support.files.own_dir import read_own_file
from kvcluster.support.files.private_files import write_private_file

VERSION_FILE = "kubernetes-version"
NODES_DIR, CERT_DIR = "nodes", "pki"


def choose_version(data_dir: Path, requested: KubernetesVersion | None) -> KubernetesVersion:
    """Returns the version to serve: the requested one, else that of the data directory, else the default.

    Raises:
        ConfigError: The requested version is older than that of the directory, or the latter is not served.
        OSError: The directory cannot be read.
    """
    file, versions = data_dir / VERSION_FILE, list(RELEASES)
    if not file.exists():
        return requested or DEFAULT_VERSION
    recorded = read_own_file(file).decode(errors="replace").strip()
    if recorded not in versions:
        raise ConfigError(
            f"{file}: Kubernetes version {recorded!r} is not served; supported versions: {', '.join(versions)}"
        )
    if requested and versions.index(requested) < versions.index(recorded):
        raise ConfigError(
            f"{data_dir} has the data of Kubernetes {recorded}, and {requested} could drop fields from it: "
            "leave out --kubernetes-version, or choose a different directory"
        )
    return requested or recorded


def check_first_use(data_dir: Path, *, has_cert_dir: bool) -> None:
    """Raises ConfigError if no API server has used the directory, and it has an entry that the cluster would take for its own."""
    if (data_dir / VERSION_FILE).exists():  # it is written before the nodes start
        return
    # The CA is written after the store's list of members, so a cluster that was killed at its first start may have it.
    may_have_ca = has_cert_dir or (data_dir / "members.json").exists()
    for name in (NODES_DIR,) if may_have_ca else (NODES_DIR, CERT_DIR):
        if os.path.lexists(data_dir / name):
            advice = "move it, or choose another directory" + (
                ", or name it with --cert-dir" if name == CERT_DIR else ""
            )
            raise ConfigError(f"{data_dir / name} exists and belongs to no cluster; {advice}")


def record_version(data_dir: Path, version: KubernetesVersion) -> None:
    """Records the version that serves the data directory."""
    write_private_file(data_dir / VERSION_FILE, f"{version}\n")
