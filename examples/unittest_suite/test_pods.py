"""A cluster in tests with unittest. Run them with: python -m unittest discover examples/unittest_suite"""

from __future__ import annotations

from apiserver import LocalCluster
from kvcluster import ClusterTestCase

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web", "labels": {"app": "web"}},
    "spec": {"containers": [{"name": "web", "image": "nginx"}]},
}


class PodTests(ClusterTestCase):
    def setUp(self) -> None:
        self.kube = self.enter_cluster(LocalCluster(time="auto"))

    def test_a_pod_runs(self) -> None:
        self.kube.apply(POD)
        pod = self.kube.wait("pod/web", "Running")
        self.assertEqual(pod["spec"]["nodeName"], "node-0")

    def test_a_pod_with_a_missing_image_waits(self) -> None:
        self.kube.pods("app=web").image_pull_error()
        self.kube.apply(POD)
        self.kube.settle()
        [container] = self.kube.get("pod/web")["status"]["containerStatuses"]
        self.assertIn(container["state"]["waiting"]["reason"], ("ErrImagePull", "ImagePullBackOff"))
