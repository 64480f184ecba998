"""A Job whose script uses the value of a Secret, for the tests of all that report assumptions."""

from __future__ import annotations

from base64 import b64encode

from tests.helpers.builders import container, job, pod_spec

PASSWORD = "correct-horse-battery"
SCRIPT = "./check --password $PASSWORD --again $(PASSWORD)"

_SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "db", "namespace": "default"},
    "data": {"password": b64encode(PASSWORD.encode()).decode()},
}
_VARIABLE = {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}
_CONTAINER = container(image="busybox", command=["sh", "-c", SCRIPT], env=[_VARIABLE])
SECRET_AND_JOB = [_SECRET, job("check", template={"spec": pod_spec(restartPolicy="Never", containers=[_CONTAINER])})]
