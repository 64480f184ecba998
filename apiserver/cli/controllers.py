"""`apiserver controllers`: runs the controller manager on its own. Upstream: cmd/kube-controller-manager."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.cli.clients import LostLeadershipError, read_server_features, run_client, run_with_leader_election
from apiserver.client import Client, load_kubeconfig
from apiserver.cluster.runtimes import check_cloud
from apiserver.controllers import ControllerManager, choose_controllers
from apiserver.controllers.clouds import simulated_cloud
from apiserver.features.delays import Delays
from apiserver.server.auth import KeyFileError, SigningKeys, issue_for_secret
from kvcluster.cli.running import UsageError
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.process.user_files import read_file


class SigningFiles(NamedTuple):
    """The CA that signs CSRs, and the key that signs service account tokens in Secrets. None disables that signer."""

    certificate: Path | None = None
    key: Path | None = None
    account_key: Path | None = None


def _read_authority(files: SigningFiles) -> Callable[[], tuple[bytes, bytes]] | None:
    """Returns a getter for the CA's certificate and key. Raises UsageError if a file is missing or unreadable."""
    if files.certificate is None and files.key is None:
        return None
    if files.certificate is None or files.key is None:
        raise UsageError("--cluster-signing-cert-file and --cluster-signing-key-file must be given together")
    try:
        contents = read_file(files.certificate), read_file(files.key)
    except OSError as cause:
        raise UsageError(f"cannot read {cause.filename}: {cause.strerror}") from cause
    return lambda: contents


def _read_account_key(file: Path | None) -> Callable[[Any, str], str] | None:
    """Returns a function that signs tokens for Secrets. Raises UsageError."""
    if file is None:
        return None
    try:
        return partial(issue_for_secret, SigningKeys(str(file)))
    except KeyFileError as cause:
        raise UsageError(str(cause)) from cause


def run_controllers(
    kubeconfig: Path,
    names: str,
    cloud: str,
    files: SigningFiles,
    log_level: str,
    *,
    leader_elect: bool = False,
    feature_gates: str = "",
    delays: Delays = "fast",
) -> int:
    """Runs the controllers and returns the exit code. `cloud` is "simulated" or "none"."""

    async def start(client: Client) -> None:
        signing, sign_account_token = _read_authority(files), _read_account_key(files.account_key)
        root_ca = load_kubeconfig(kubeconfig).authority.decode("ascii", "replace")
        try:
            cloud_controllers = simulated_cloud() if check_cloud(cloud, 1, "simulated") else {}
        except ValueError as cause:
            raise UsageError(f"--cloud: {cause}") from cause
        try:
            choose_controllers(split_list(names))
        except ValueError as cause:
            raise UsageError(f"--controllers: {cause}") from cause
        features = await read_server_features(client, feature_gates)
        manager = ControllerManager(
            client, names=split_list(names), root_ca=root_ca, signing=signing, sign_account_token=sign_account_token,
            others=cloud_controllers, version=features.version, feature_gates=features.overrides, delays=delays,
        )  # fmt: skip
        await run_with_leader_election(client, "kube-controller-manager", leader_elect, manager.run)

    return run_client(kubeconfig, log_level, "kube-controller-manager/kvcluster", start, LostLeadershipError)
