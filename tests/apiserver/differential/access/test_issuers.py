"""A valid token passes with the same key sets and discovery documents as on kube-apiserver 1.34.3."""

import pytest

from apiserver.server.auth.id_tokens import is_signed_by
from apiserver.server.auth.issuer_documents import parse_discovery, parse_keys
from tests.apiserver.differential import recordings
from tests.apiserver.differential.access.issuers import RECORDING, list_discovery_documents, list_key_sets, render, sign


def test_discovery_documents():
    accepted = {}
    for name, document in list_discovery_documents():
        try:
            accepted[f"discovery: {name}"] = parse_discovery(render(document, "url")) == ("url", "url/keys")
        except ValueError:
            accepted[f"discovery: {name}"] = False
    assert accepted == dict(recordings.load(RECORDING, "^discovery"))


@pytest.mark.integration
def test_key_sets():
    accepted = {}
    tokens = {key_name: sign(key_name, "id", {}) for key_name in ("rsa", "p256", "ed")}
    for name, key_name, document in list_key_sets():
        try:
            keys = parse_keys(render(document, key_id="id"))
        except ValueError:
            keys = []
        accepted[f"keys: {name}"] = is_signed_by(tokens[key_name], "id", keys)
    assert accepted == dict(recordings.load(RECORDING, "^keys"))
