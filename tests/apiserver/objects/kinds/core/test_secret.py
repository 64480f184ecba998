"""Validation and stringData of Secret (v1)."""

from __future__ import annotations

from base64 import b64encode

from apiserver.objects.meta import Object
from kvcluster.support.security.pki import make_ca
from tests.apiserver.objects.kinds.cases import create, find, validation, warnings

test_validation = validation("""
Secret
type = "kubernetes.io/tls"
> data[tls.crt]: Required value
> data[tls.key]: Required value

Secret
type = "kubernetes.io/dockerconfigjson"
data = {".dockerconfigjson": "eA=="}
> data[.dockerconfigjson]: Invalid value: "<secret contents redacted>": invalid character…

Secret
type = "kubernetes.io/service-account-token"
> metadata.annotations[kubernetes.io/service-account.name]: Required value

Secret
then type = "other"
> type: Invalid value: "other": field is immutable

Secret
immutable = true
then data = {"b": "YQ=="}
> data: Forbidden: field is immutable when `immutable` is set
""")


def test_string_data_is_stored_as_data():
    secret = create(find("v1 secrets"), {"metadata": {}, "stringData": {"a": "hi"}})
    assert secret["data"] == {"a": "aGk="}


OWN, OTHER = make_ca(), make_ca()


def served_with(certificate: bytes, key: bytes) -> Object:
    data = {"tls.crt": b64encode(certificate).decode(), "tls.key": b64encode(key).decode()}
    return {"type": "kubernetes.io/tls", "data": data}


test_warnings_of_certificates_that_cannot_serve = warnings(
    "v1 secrets",
    (served_with(OWN.certificate, OWN.key), []),
    (served_with(OWN.key + OWN.certificate, OWN.key), []),
    (served_with(OWN.certificate, OTHER.key), ["tls: private key does not match public key"]),
    (served_with(OTHER.certificate + OWN.certificate, OWN.key), ["tls: private key does not match public key"]),
    (served_with(OWN.certificate, b""), ["tls: failed to find any PEM data in key input"]),
    (served_with(b"", OWN.key), ["tls: failed to find any PEM data in certificate input"]),
    (
        served_with(OWN.certificate, OWN.certificate),
        ["tls: found a certificate rather than a key in the PEM for the private key"],
    ),
    (
        served_with(OWN.key, OWN.key),
        [
            "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may "
            "have been switched"
        ],
    ),
    (
        served_with(b"-----BEGIN CERTIFICATE-----\naaaa\n-----END CERTIFICATE-----", OWN.key),
        ["x509: malformed certificate"],
    ),
    (
        served_with(OWN.certificate, OWN.key.replace(b"PRIVATE", b"ODD")),
        [
            'tls: failed to find PEM block with type ending in "PRIVATE KEY" in key input after skipping PEM blocks of '
            "the following types: [ODD KEY]"
        ],
    ),
)
