"""Runs the tests of the `kube` fixture on a real cluster, for `pytest --kvcluster-kubeconfig`.

    run        the ID of a pytest run, and the inventory of the objects that its processes have created
    targets    parses the path of a request
    isolation  labels objects, and confines webhooks and policies to the run
    transport  lets a test write only what belongs to the run, and records what it creates
    cleanup    deletes these objects, and finds what other runs have left
    commands   limits "all namespaces" to those of the test
    namespace  the backend of a `KubeCluster` on a real cluster
    cluster    RealCluster and AsyncRealCluster, in which a method that needs the fake cluster skips the test
    session    applies the objects of `apply=` once, and decides which tests can run
    hooks      the pytest hooks that begin and end a run, also after SIGTERM

docs/reference/real-clusters.md has the rules.
"""

from apiserver.testing.real.hooks import RunHooks
from apiserver.testing.real.session import RealSession
