"""Leader election with a Lease in the pod's namespace, with the durations of client-go."""

from __future__ import annotations

import os
import time
from datetime import UTC, datetime
from secrets import token_hex
from threading import Thread

from api import ERRORS, Api

IDENTITY = f"{os.environ.get('POD_NAME', 'manager')}_{token_hex(8)}"
LEASE_S, RENEW_DEADLINE_S, RETRY_S = 15, 10, 2


def become_leader(api: Api, name: str) -> None:
    """Returns when this process holds the Lease. If it loses the Lease later, it exits."""
    while not _try_to_hold(api, name):
        time.sleep(RETRY_S)
    Thread(target=_keep_holding, args=(api, name), daemon=True).start()


def _keep_holding(api: Api, name: str) -> None:
    renewed_s = time.monotonic()
    while True:
        time.sleep(RETRY_S)
        if _try_to_hold(api, name):
            renewed_s = time.monotonic()
        elif time.monotonic() - renewed_s > RENEW_DEADLINE_S:
            print("leader election lost", flush=True)
            os._exit(1)


def _try_to_hold(api: Api, name: str) -> bool:
    namespace, now = os.environ["POD_NAMESPACE"], datetime.now(UTC)
    spec = {"holderIdentity": IDENTITY, "leaseDurationSeconds": LEASE_S, "renewTime": f"{now:%Y-%m-%dT%H:%M:%S.%fZ}"}
    try:
        lease = api.get("leases", namespace, name)
        if lease is None:
            api.create("leases", {"metadata": {"namespace": namespace, "name": name}, "spec": spec})
            return True
        is_taken = lease["spec"].get("holderIdentity", "") not in ("", IDENTITY)
        if is_taken and (now - datetime.fromisoformat(lease["spec"]["renewTime"])).total_seconds() < LEASE_S:
            return False
        api.update("leases", lease | {"spec": spec})
    except ERRORS as error:
        print(f"cannot hold the Lease: {error}", flush=True)
        return False
    return True
