"""Runs the tests of the `kube` fixture on a real cluster, for `pytest --kvcluster-kubeconfig`.

    transport  confines a test to its namespace, and records the objects that it creates
    cleanup    deletes these objects
    commands   implements apply, list and the other commands so that they do not affect other users
    cluster    offers the methods of `KubeCluster` for a real cluster
    session    applies the objects of `apply=` once, and decides which tests can run

docs/real-cluster.md has the rules.
"""

from apiserver.testing.real.session import RealSession

__all__ = ["RealSession"]
