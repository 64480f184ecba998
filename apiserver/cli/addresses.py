"""The addresses of a running cluster, as `apiserver up --json` prints them."""

from __future__ import annotations

import json
from typing import NamedTuple

from kvcluster.client import TlsConfig


class Addresses(NamedTuple):
    """The endpoints of a running cluster.

    Attributes:
        store_tls: The certificate files for `store_urls`; empty if none are required.
        pid: The process that runs the cluster, or that supervises its processes.
        dashboard_url: The URL of the dashboard; "" if this installation has none.
        test_url: The URL of the test API; "" if it is disabled.
        data_dir: The data directory; None if the data is in memory.
    """

    url: str
    store_urls: list[str]
    store_tls: TlsConfig
    kubeconfig: str
    pid: int
    dashboard_url: str
    test_url: str
    data_dir: str | None = None

    def to_json(self) -> str:
        """Returns a single line of JSON."""
        tls = self.store_tls._asdict() if self.store_tls.cert_file else None
        return json.dumps({**self._asdict(), "store_tls": tls})


def parse_addresses(line: str) -> Addresses:
    """Parses the output of `to_json`."""
    fields = json.loads(line)
    return Addresses(**{**fields, "store_tls": TlsConfig(**(fields["store_tls"] or {}))})
