"""MutatingWebhookConfiguration (admissionregistration.k8s.io/v1): registers mutating admission webhooks.

Upstream: pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.validating_webhook_configuration import (
    TABLE,
    default_webhooks,
    validate_webhooks,
    warn_about_rules,
)
from apiserver.objects.kinds.declare import declare


def _default(configuration: api.MutatingWebhookConfiguration) -> None:
    default_webhooks(configuration)
    for webhook in configuration.get("webhooks") or ():
        webhook.setdefault("reinvocationPolicy", "Never")


RESOURCE = declare(
    "admissionregistration.k8s.io/v1 mutatingwebhookconfigurations",
    api.MutatingWebhookConfiguration,
    table=TABLE,
    tracks_generation=True,
    unconditional_update=False,
    defaults=_default,
    validate=validate_webhooks,
    warn=warn_about_rules,
)
