#!/usr/bin/env python3
"""An operator for Websites, with a planted bug for each property that `apiserver explore` checks.

    apiserver explore --setup config/default --sample config/samples -- ./manager.py
    apiserver explore --setup config/default --sample config/samples --env BUG=drift -- ./manager.py

It expects what a manager from Kubebuilder expects: in-cluster configuration, a namespace for leader election, and a
certificate for its webhooks. It needs only the standard library, so that it starts quickly.
"""

import argparse

from api import Api
from controller import run_controller
from leader_election import become_leader
from servers import serve_probes, serve_webhooks
from websites import DEPENDENTS, default, reconcile, validate


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs the operator for Websites.")
    parser.add_argument("--leader-elect", action="store_true", help="reconcile only while holding a Lease")
    parser.add_argument("--health-probe-bind-address", metavar="HOST:PORT", help="where to serve /healthz and /readyz")
    options = parser.parse_args()
    api = Api()
    serve_webhooks({"/mutate-website": default, "/validate-website": validate})
    if options.health_probe_bind_address:
        serve_probes(options.health_probe_bind_address)
    if options.leader_elect:
        become_leader(api, "websites.example.com")
    run_controller(api, reconcile, DEPENDENTS)


if __name__ == "__main__":
    main()
