"""A cluster whose pods run containers from images."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from apiserver import LocalCluster
from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.requirements import missing_packages
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.helpers import builders
from tests.helpers.processes import find_binary, kubectl_command
from tests.helpers.waiting import WAIT_S

WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: web:1
        readinessProbe: {httpGet: {port: 80, path: /page}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  type: LoadBalancer
  ports: [{port: 8080, targetPort: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: local}
spec:
  selector: {app: web}
  internalTrafficPolicy: Local
  ports: [{port: 80}]
"""


SERVE = "printf hello > /page; busybox hostname > /name; exec busybox httpd -f -p 80 -h /"


@pytest.mark.skipif(bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}")
def test_a_deployment_runs_containers_from_an_image(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    write_busybox(tmp_path / "web.tar", "web:1", ["sh", "-c", SERVE])
    ImageArchives().add(tmp_path / "web.tar")
    with LocalCluster(nodes=2, runtime="cri") as kube:
        kube.apply(WEB)
        kube.wait("deployment/web", "Available", timeout_s=WAIT_S)
        pods = kube.list("pods")
        assert {pod["spec"]["nodeName"] for pod in pods} == {"node-0", "node-1"}
        kubectl = kubectl_command(kube.kubeconfig_path)
        read = ["exec", pods[0]["metadata"]["name"], "--", "busybox", "wget", "-qO-", "http://web.default:8080/page"]
        ran = subprocess.run([*kubectl, *read], capture_output=True, text=True, timeout=WAIT_S)
        assert ran.stdout == "hello", ran.stderr

        # A pod reaches the load balancer, although that has a loopback address.
        web = kube.wait("service/web", lambda found: found["status"]["loadBalancer"].get("ingress"), timeout_s=WAIT_S)
        url = f"http://{web['status']['loadBalancer']['ingress'][0]['ip']}:8080/page"
        retry = f"until busybox wget -qO- {url}; do busybox sleep 0.1; done"
        assert kube.exec(pods[0]["metadata"]["name"], ["sh", "-c", retry], timeout_s=WAIT_S).stdout == "hello"

        # With internalTrafficPolicy: Local, the pod reaches only itself, because it is the only endpoint on its node.
        name = pods[0]["metadata"]["name"]
        read = ["exec", name, "--", "busybox", "wget", "-qO-", *["http://local.default/name"] * 20]
        ran = subprocess.run([*kubectl, *read], capture_output=True, text=True, timeout=WAIT_S)
        assert ran.stdout.split() == [name] * 20, ran.stderr

        # A NetworkPolicy applies to the first packet of a container.
        kube.apply(builders.network_policy("web", "web", ingress=[{"from": [builders.peer("friend")]}]))
        wget = f"busybox wget -qO- http://{pods[0]['status']['podIP']}/page"
        for app, script in (("friend", wget), ("guest", f"! busybox timeout 1 {wget}")):
            containers = [builders.container(image="web:1", command=["sh", "-c", script])]
            kube.apply(
                builders.pod(app, metadata={"labels": {"app": app}}, containers=containers, restartPolicy="Never")
            )
        for app in ("friend", "guest"):
            kube.wait(f"pod/{app}", "Succeeded", timeout_s=WAIT_S)
        assert (kube.logs("pod/friend").strip(), "hello" in kube.logs("pod/guest")) == ("hello", False)


@pytest.mark.skipif(bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}")
def test_the_flags_for_host_namespaces_and_extra_mounts_reach_the_process_of_the_nodes(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    write_busybox(tmp_path / "writer.tar", "writer:1", ["sh", "-c", ": > /data/new"])
    ImageArchives().add(tmp_path / "writer.tar")
    (tmp_path / "out").mkdir()
    container = builders.container(image="writer:1", volumeMounts=[{"name": "data", "mountPath": "/data"}])
    volume = {"name": "data", "hostPath": {"path": "/data"}}
    pod = builders.pod("exporter", containers=[container], volumes=[volume], restartPolicy="Never", hostPID=True)
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    flags = ["--processes", "--nodes=1", "--runtime=cri", "--apply=pod.json"]
    flags += ["--allow-host-namespaces", "--extra-mount=out:/data"]
    wait = ["wait", "pod/exporter", "--for=jsonpath={.status.phase}=Succeeded", f"--timeout={WAIT_S / 2}s"]
    command = [sys.executable, "-m", "apiserver", "run", *flags, "--", find_binary("kubectl"), *wait]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S)
    assert ran.returncode == 0, ran.stderr
    assert (tmp_path / "out/new").exists()
