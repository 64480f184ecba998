"""Runs the tests of the `kube` fixture on a real cluster, for `pytest --kubeconfig`.

    transport  confines a test to its namespace, and records the objects that it creates
    cleanup    deletes these objects
    commands   apply, list and the other commands, with care for the cluster's other users
    cluster    the methods of `LocalCluster` on top of these
    session    a pytest run: the objects of `apply=`, and which tests can run

docs/real-cluster.md has the rules.
"""

from apiserver.cluster.real.session import RealSession

__all__ = ["RealSession"]
