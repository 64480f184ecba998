"""Runs the tests of the `kube` fixture on a real cluster, for `pytest --kubeconfig`.

    transport  confines a test to its namespace, and records the objects that it creates
    cleanup    deletes these objects
    commands   implements apply, list and the other commands so that they do not affect other users
    cluster    offers the methods of `LocalCluster` for a real cluster
    session    applies the objects of `apply=` once, and decides which tests can run

docs/real-cluster.md has the rules.
"""

from apiserver.cluster.real.session import RealSession

__all__ = ["RealSession"]
