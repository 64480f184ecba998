"""Secret (v1): passwords, keys and certificates that pods read as files or environment variables.

Secrets of the types that Kubernetes defines must have certain keys. `stringData` is write-only: it is encoded into `data`.

Upstream: pkg/apis/core/v1/conversion.go, pkg/apis/core/validation.
"""

from __future__ import annotations

from base64 import b64decode, b64encode

import orjson

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.core.config_map import MAX_DATA_BYTES, decoded_bytes, validate_immutable, validate_keys
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import unchanged
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.strategy import set_missing, without_empty
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import invalid, missing, too_long

_TLS = "kubernetes.io/tls"
_REQUIRED_KEYS = {
    _TLS: ("tls.crt", "tls.key"),
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
}
_JSON_KEYS = (".dockercfg", ".dockerconfigjson")
_ACCOUNT = "kubernetes.io/service-account.name"


def _default(secret: api.Secret) -> None:
    set_missing(secret, "type", "Opaque")
    string_data = secret.pop("stringData", None)
    if string_data:
        data = secret.setdefault("data", {})
        for key, value in string_data.items():
            data[key] = b64encode(value.encode()).decode()


def _validate(secret: api.Secret) -> list[Cause]:
    causes = validate_keys(secret, "data")
    data, secret_type = secret.get("data") or {}, secret.get("type", "")
    if decoded_bytes(data) > MAX_DATA_BYTES:
        causes.append(too_long("data", MAX_DATA_BYTES))
    for key in _REQUIRED_KEYS.get(secret_type, ()):
        if key not in data:
            causes.append(missing(f"data[{key}]"))
        elif key in _JSON_KEYS:
            causes += _validate_docker_config(data[key] or "", f"data[{key}]")
    if secret_type == "kubernetes.io/ssh-auth" and not data.get("ssh-privatekey"):
        causes.append(missing("data[ssh-privatekey]"))
    if secret_type == "kubernetes.io/basic-auth" and not {"username", "password"} & data.keys():
        causes += [missing("data[username]"), missing("data[password]")]
    annotations = secret["metadata"].get("annotations") or {}
    if secret_type == "kubernetes.io/service-account-token" and not annotations.get(_ACCOUNT):
        causes.append(missing(f"metadata.annotations[{_ACCOUNT}]"))
    return causes


def _validate_docker_config(encoded: str, path: str) -> list[Cause]:
    """Validates that image registry credentials are a JSON object. The error never contains the credentials."""
    raw = b64decode(encoded)
    try:
        if isinstance(orjson.loads(raw), dict | None):
            return []
        why = "json: cannot unmarshal into Go value of type map[string]interface {}"
    except orjson.JSONDecodeError:
        why = "unexpected end of JSON input" if not raw.strip() else "invalid character looking for beginning of value"
    return [invalid(path, "<secret contents redacted>", why)]


def _validate_update(secret: api.Secret, old: api.Secret) -> list[Cause]:
    causes = unchanged(secret.get("type", ""), "type", old.get("type", ""))
    return causes + validate_immutable(secret, old, "data")


def _warn(secret: api.Secret, old: api.Secret | None) -> list[str]:
    """Warns if the certificate and key of a TLS Secret do not match, because a server that uses them would fail later."""
    if secret.get("type") != _TLS:
        return []
    from apiserver.objects.kinds.certificates.x509 import key_pair_error  # noqa: PLC0415 - cryptography is slow to load

    data = secret.get("data") or {}
    certificates, key = (b64decode(data.get(name) or "").decode(errors="replace") for name in _REQUIRED_KEYS[_TLS])
    why = key_pair_error(certificates, key)
    return [why] if why else []


RESOURCE = declare(
    "v1 secrets",
    api.Secret,
    table=table_of(NAME, column("Type", "type"), column("Data", "data", show=len), AGE),
    field_labels={"type": field_reader("type")},
    defaults=_default,
    validates_annotations=True,
    validate=_validate,
    as_encoded=without_empty("data"),
    validate_update=_validate_update,
    warn=_warn,
)
