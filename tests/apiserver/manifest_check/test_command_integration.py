"""`apiserver try`: its findings for the documented example, and for other faulty manifests."""

from __future__ import annotations

import json
import os
import re
from contextlib import chdir
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest
import yaml
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.diagnosis.assumptions import HEADING
from tests.apiserver.cli.processes import ROOT, start
from tests.helpers.secret_job import PASSWORD, SCRIPT, SECRET_AND_JOB

PAGE = (ROOT / "docs/try.md").read_text()
LIMITS = ". Not examined: what containers do (they do not run)."


def run(directory: Path, *arguments: str) -> tuple[int, str, str]:
    """Returns the exit code, stdout and stderr of `apiserver try`, which runs in this process."""
    with chdir(directory):
        result = CliRunner().invoke(app, ["try", *arguments], env={"GITHUB_STEP_SUMMARY": None})
    return result.exit_code, result.stdout, result.stderr


def omit_line_numbers(out: str) -> str:
    return re.sub(r"(?<=\.yaml):\d+", "", out)


def snippets(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.M | re.S)


def test_manifests_give_no_commands_to_a_ci_service(tmp_path: Path):
    """GitHub, Azure and TeamCity interpret some output lines as commands."""
    for number, name in enumerate(("::error file=x::y", "##vso[task.setvariable]x", "##teamcity[buildStop]")):
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"a\n{name}"}}
        (tmp_path / f"{number}.json").write_text(json.dumps(pod))
    _, out, _ = run(tmp_path, ".")
    assert "error file=x" in out
    assert not re.search(r"^\s*::|##\w*\[", out, re.M)


@pytest.mark.parametrize("output", ["text", "json", "junit"])
def test_an_assumption_shows_the_script_and_no_secret(tmp_path: Path, output: str):
    (tmp_path / "all.yaml").write_text(yaml.safe_dump_all(SECRET_AND_JOB))
    code, out, _ = run(tmp_path, "all.yaml", f"--output={output}", "--summary=summary.md")
    assert code == 0
    for report in (out, (tmp_path / "summary.md").read_text()):
        assert SCRIPT in report and PASSWORD not in report


def test_a_named_pipe_is_no_manifest(tmp_path: Path):
    os.mkfifo(tmp_path / "pipe.yaml")
    (tmp_path / "map.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    assert run(tmp_path, ".") == (0, f"1 object: all are accepted and ready{LIMITS}\n", "")
    assert run(tmp_path, "pipe.yaml") == (2, "", "apiserver: pipe.yaml: Not a regular file\n")


MISTAKES = """
apiVersion: v1
kind: Namespace
metadata: {name: strict, labels: {pod-security.kubernetes.io/warn: baseline}}
---
apiVersion: v1
kind: Pod
metadata: {name: spy, namespace: strict}
spec: {hostPID: true, containers: [{name: c, image: i}]}
---
apiVersion: v1
kind: Pod
metadata: {name: crash}
spec: {containers: [{name: c, image: i, command: [sh, -c, exit 1]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: crash-later}
spec: {containers: [{name: c, image: i, command: [sh, -c, sleep 5; exit 2]}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: fails}
spec:
  backoffLimit: 0
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: i, command: [sh, -c, exit 1]}]}}
---
apiVersion: example.com/v1
kind: "Wid`get|"
metadata: {name: w}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: fine}
spec:
  containers: [{name: c, image: i}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""


def test_mistakes_are_explained(tmp_path: Path):
    (tmp_path / "all.yaml").write_text(MISTAKES)
    code, out, _ = run(tmp_path, "all.yaml", "--summary", "summary.md")
    assert code == 1
    lines = omit_line_numbers(out).splitlines()
    found = dict(zip(lines[:-1:2], map(str.strip, lines[1::2]), strict=False))
    assert list(found) == [
        "warning: pod/spy -n strict (all.yaml)",
        "rejected: wid`get|/w (all.yaml)",
        "not ready: pod/crash (all.yaml)",
        "not ready: pod/crash-later (all.yaml)",
        "not ready: job/fails (all.yaml)",
        "warning: persistentvolumeclaim/data (all.yaml)",
    ]
    warning, rejection, crash, later, job, claim = found.values()
    assert claim == 'dangling reference in storageClassName: storage class "fast" not found'
    assert warning == 'would violate PodSecurity "baseline:latest": host namespaces (hostPID=true)'
    assert rejection == (
        'no matches for kind "Wid`get|" in version "example.com/v1": '
        "its CustomResourceDefinition is not installed; apply the CRD first"
    )
    assert crash.startswith("CrashLoopBackOff: back-off 5m0s restarting failed container=c")
    assert later.endswith("; exit code 2")
    assert job.startswith("failed: Job has reached the specified backoff limit")
    assert r"| `` wid`get\|/w `` |" in (tmp_path / "summary.md").read_text()


INCOMPLETE = """
apiVersion: v1
kind: Secret
metadata: {name: cache}
stringData: {password: x}
---
apiVersion: v1
kind: Pod
metadata: {name: nobody-makes-it}
spec: {containers: [{name: c, image: i, envFrom: [{secretRef: {name: db}}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: misspelled}
spec: {containers: [{name: c, image: i, env: [{name: P, valueFrom: {secretKeyRef: {name: cache, key: pasword}}}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: optional}
spec: {containers: [{name: c, image: i, envFrom: [{secretRef: {name: db, optional: true}}]}]}
"""
GENERATED = """
apiVersion: batch/v1
kind: Job
metadata: {name: keys}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i, args: [--secret-name=web-tls]}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  volumes: [{name: tls, secret: {secretName: web-tls}}]
  containers: [{name: c, image: i, volumeMounts: [{name: tls, mountPath: /tls}]}]
"""


def test_missing_objects_are_mistakes_unless_a_controller_creates_them(tmp_path: Path):
    (tmp_path / "all.yaml").write_text(INCOMPLETE)
    code, out, _ = run(tmp_path, "all.yaml")
    assert code == 1
    assert omit_line_numbers(out).splitlines() == [
        "not ready: pod/nobody-makes-it (all.yaml)",
        '    CreateContainerConfigError: secret "db" not found',
        "not ready: pod/misspelled (all.yaml)",
        "    CreateContainerConfigError: couldn't find key pasword in Secret default/cache",
        f"4 objects, 2 problems{LIMITS}",
    ]
    (tmp_path / "all.yaml").write_text(GENERATED)
    code, out, _ = run(tmp_path, "all.yaml")
    assert code == 0
    assert omit_line_numbers(out).splitlines() == [
        "warning: pod/web (all.yaml)",
        '    ContainerCreating: MountVolume.SetUp failed for volume "tls" : secret "web-tls" not found; '
        "job/keys (all.yaml) may create it",
        HEADING,
        "  pod default/keys-789d8, container c: `--secret-name=web-tls` succeeds",
        f"2 objects: all are accepted, and some wait for other controllers{LIMITS}",
    ]


LOST = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: wbe}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: Service
metadata: {name: later}
spec: {selector: {app: nightly}, ports: [{port: 80}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      template:
        metadata: {labels: {app: nightly}}
        spec: {restartPolicy: Never, containers: [{name: c, image: i}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec: {defaultBackend: {service: {name: shop, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: later}
spec: {defaultBackend: {service: {name: later, port: {number: 8080}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  selector: {matchLabels: {app: api}}
  template: {metadata: {labels: {app: api}}, spec: {containers: [{name: c, image: i}]}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: api}
spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: api}}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {app: api}, ports: [{port: 80, targetPort: http}]}
"""
OPERATED = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: databases, singular: database, kind: Database}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: example.com/v1
kind: Database
metadata: {name: orders}
---
apiVersion: v1
kind: Service
metadata: {name: sql}
spec: {selector: {cluster: orders}, ports: [{port: 5432}]}
"""


def test_objects_whose_target_is_missing_are_mistakes_unless_an_operator_makes_it(tmp_path: Path):
    (tmp_path / "all.yaml").write_text(LOST)
    code, out, _ = run(tmp_path, "all.yaml")
    assert code == 1
    assert re.sub(r"api-\w+-\w+$", "api-…", omit_line_numbers(out), flags=re.M).splitlines() == [
        "not ready: service/web (all.yaml)",
        "    it selects no pod: no pod has the labels app=wbe",
        "not ready: ingress/shop (all.yaml)",
        '    a backend is missing: service "shop" not found',
        "not ready: ingress/later (all.yaml)",
        '    a backend is missing: service "later" has no port 8080',
        "not ready: horizontalpodautoscaler/web (all.yaml)",
        '    its target is missing: deployment "web" not found',
        "warning: poddisruptionbudget/web (all.yaml)",
        "    it selects no pod: no pod has the labels app=web",
        "not ready: horizontalpodautoscaler/api (all.yaml)",
        "    it cannot scale: the HPA was unable to compute the replica count: failed to get cpu utilization: "
        "missing request for cpu in container c of Pod api-…",
        "not ready: service/api (all.yaml)",
        '    its port 80 has no endpoints: no pod has a port "http"',
        HEADING,
        "  pod default/nightly-try-jllcb, container c: the entrypoint of i succeeds",
        f"10 objects, 6 problems, 1 warning{LIMITS}",
    ]
    (tmp_path / "all.yaml").write_text(OPERATED)
    code, out, _ = run(tmp_path, "all.yaml")
    assert code == 0
    assert "no pod has the labels cluster=orders; database/orders (all.yaml) may create it" in omit_line_numbers(out)


WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  clientConfig: {service: {namespace: default, name: guard}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}]}
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: v1
kind: Pod
metadata: {name: p}
spec: {containers: [{name: c, image: i}]}
"""


class Guard(BaseHTTPRequestHandler):
    """A webhook that denies everything."""

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        denial = {"uid": review["request"]["uid"], "allowed": False, "status": {"message": "not on Fridays"}}
        body = json.dumps({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": denial}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Prints nothing."""


def test_webhooks_decide_about_the_other_manifests(tmp_path: Path):
    (tmp_path / "all.yaml").write_text(WEBHOOK)
    with ThreadingHTTPServer(("127.0.0.1", 0), Guard) as server:
        Thread(target=server.serve_forever).start()
        code, out, _ = run(tmp_path, "all.yaml", f"--service=default/guard=http://127.0.0.1:{server.server_port}")
        server.shutdown()
    assert code == 1
    assert 'admission webhook "guard.example.com" denied the request: not on Fridays' in out
    code, out, _ = run(tmp_path, "all.yaml")
    assert code == 1 and 'failed calling webhook "guard.example.com"' in out
    assert (run(tmp_path, "all.yaml", "--service=guard"))[0] == 2


def test_pods_that_need_a_gpu_are_placed_if_the_nodes_have_devices(tmp_path: Path):
    (tmp_path / "train.yaml").write_text("""
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu}
spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.nvidia.com}}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: train}
spec:
  containers: [{name: c, image: train}]
  resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]
""")
    code, out, _ = run(tmp_path, "train.yaml")
    assert code == 1 and "request gpu: device class gpu.nvidia.com does not exist" in out
    assert run(tmp_path, "train.yaml", "--devices", "h100") == (
        0,
        f"2 objects: all are accepted and ready{LIMITS}\n",
        "",
    )


def test_manifests_without_mistakes_and_without_files(tmp_path: Path):
    assert run(tmp_path, str(ROOT / "examples/web.yaml")) == (
        0,
        f"2 objects: all are accepted and ready{LIMITS}\n",
        "",
    )
    assert (run(tmp_path, "."))[::2] == (2, "apiserver: .: there are no manifests (.yaml, .yml, .json)\n")


def test_warnings_fail_only_with_strict(tmp_path: Path):
    (tmp_path / "all.yaml").write_text("""
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, imagePullSecrets: [{name: registry}]}
---
{apiVersion: v1, kind: Endpoints, metadata: {name: deprecated}}
""")
    for flags, expected_code, summary in (
        ((), 0, f"2 objects: all are accepted and ready, 2 warnings{LIMITS}"),
        (("--strict",), 1, f"2 objects, 2 problems{LIMITS}"),
    ):
        code, out, _ = run(tmp_path, "all.yaml", *flags)
        assert (code, out.splitlines()[-1]) == (expected_code, summary)
        assert 'dangling reference in imagePullSecrets: secret "registry" not found' in out


ON_THE_FOURTH_NODE = """
apiVersion: batch/v1
kind: Job
metadata: {name: endless}
spec:
  template:
    spec:
      nodeSelector: {kubernetes.io/hostname: node-3}
      restartPolicy: Never
      containers: [{name: c, image: i, command: [sleep, infinity]}]
"""


async def test_a_strict_check_on_github_with_more_nodes(tmp_path: Path):
    """With the default of three nodes, the Job is not ready. With four it runs, and its readiness is unknown."""
    (tmp_path / "job.yaml").write_text(ON_THE_FOURTH_NODE)
    process = await start(tmp_path, "try", "job.yaml", "--nodes=4", "--strict", GITHUB_STEP_SUMMARY="summary.md")
    out, _ = await process.communicate()
    assert (process.returncode, out.decode().splitlines()[0]) == (3, "unknown: job/endless (job.yaml:2)")
    assert "job/endless" in (tmp_path / "summary.md").read_text()
