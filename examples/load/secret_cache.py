"""Keeps Secrets in a dict, with lightkube. It needs only the Secrets that have the label of secret.yaml.

    python secret_cache.py faulty|corrected

The faulty form watches all Secrets of the cluster. The corrected form lets the API server filter them by that label.
"""

import sys

from lightkube import Client
from lightkube.resources.core_v1 import Secret

SELECTORS = {"faulty": None, "corrected": {"app.kubernetes.io/managed-by": "site-operator"}}

secrets = {}
for event, secret in Client().watch(Secret, namespace="*", labels=SELECTORS[sys.argv[1]]):
    if event == "DELETED":
        del secrets[secret.metadata.uid]
    else:
        secrets[secret.metadata.uid] = secret
