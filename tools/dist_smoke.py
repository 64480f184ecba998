"""Smoke tests of the distribution. `make dist` runs them in a new environment with only the wheel and pytest."""

import importlib.metadata
import subprocess
import sys
from pathlib import Path

import pytest

import apiserver
import kvcluster

EXAMPLE = Path(__file__).parents[1] / "examples" / "web.yaml"


@pytest.mark.parametrize("package", [kvcluster, apiserver], ids=["kvcluster", "apiserver"])
def test_package_and_command_are_installed(package):
    assert Path(package.__file__).is_relative_to(sys.prefix)
    assert package.__version__ == importlib.metadata.version("kvcluster")
    command = Path(sys.executable).with_name(package.__name__)
    assert package.__version__ in subprocess.check_output([command, "--version"], text=True)


def test_a_deployment_becomes_available(kube):
    kube.apply(EXAMPLE)
    kube.wait("deployment/web", "Available")


def test_the_store_keeps_a_key(etcd):
    etcd.put("greeting", "hello")
    assert etcd.get("greeting") == "hello"
