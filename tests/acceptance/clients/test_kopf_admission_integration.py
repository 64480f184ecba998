"""An operator made with kopf that serves admission webhooks over TLS, and registers them itself."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
from kopf.testing import KopfRunner

from apiserver.errors import StatusError
from kvcluster.support.security.pki import issue_serving, make_ca
from tests.helpers.builders import config_map

OPERATOR = Path(__file__).parent / "operator_admission.py"


@pytest.fixture
def operator(kube, tmp_path, monkeypatch, caplog) -> Iterator[None]:
    caplog.set_level(logging.INFO)  # as kopf does; caplog restores the level for later tests
    authority = make_ca()
    issued = issue_serving(authority, ["127.0.0.1"])
    for name, text in (("ca", authority.certificate), ("cert", issued.certificate), ("key", issued.key)):
        (tmp_path / f"{name}.pem").write_bytes(text)
    monkeypatch.setenv("DIR", str(tmp_path))
    with kube.env(), KopfRunner(["run", "--standalone", "--all-namespaces", str(OPERATOR)]) as runner:
        for kind in ("mutating", "validating"):
            kube.wait(f"{kind}webhookconfiguration/hooks.example.com", lambda found: found.get("webhooks"))
        yield
    assert runner.exit_code == 0, runner.output


@pytest.mark.logs_errors("secrets go into Secrets")
def test_an_operator_changes_and_rejects_objects(kube, operator):
    kube.apply(config_map("a", color="red"))
    assert kube.get("configmap/a")["metadata"]["labels"] == {"checked-by": "kopf"}
    with pytest.raises(StatusError) as caught:
        kube.apply(config_map("b", secret="1234"))
    assert caught.value.code == 422
    assert caught.value.message.endswith("denied the request: secrets go into Secrets")
