"""As in the tests of apiserver/cluster, `kube` is the cluster `running` that the tests of a module share."""

from tests.apiserver.cluster.conftest import kube as kube
