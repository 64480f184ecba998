"""A kopf operator with admission webhooks, for test_kopf_admission_integration.py. Its certificate is in $DIR."""

from __future__ import annotations

import os

import kopf

DIR = os.environ["DIR"]


@kopf.on.startup()
def configure(settings: kopf.OperatorSettings, **_):
    settings.admission.managed = "hooks.example.com"
    settings.admission.server = kopf.WebhookServer(
        addr="127.0.0.1", cafile=f"{DIR}/ca.pem", certfile=f"{DIR}/cert.pem", pkeyfile=f"{DIR}/key.pem"
    )


@kopf.on.mutate("v1", "configmaps", operations={"CREATE"})
def label(patch: kopf.Patch, **_):
    patch.metadata.labels["checked-by"] = "kopf"


@kopf.on.validate("v1", "configmaps")
def check(body: kopf.Body, warnings: list[str], **_):
    warnings.append("think twice")
    if "secret" in (body.get("data") or {}):
        raise kopf.AdmissionError("secrets go into Secrets", code=422)
