"""Does once what an operator's manifests expect of cert-manager: it issues Certificates, and injects their CAs.

Nothing is renewed, and no Certificate gets a status. A CA issuer signs with the CA in its Secret. For every other issuer,
each certificate gets a CA of its own.

Source: https://cert-manager.io/docs/usage/certificate/ and https://cert-manager.io/docs/concepts/ca-injector/.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from apiserver.client import Client, ManifestError, Object
from apiserver.errors import ignoring
from apiserver.testing.manifests.webhooks import list_webhooks

if TYPE_CHECKING:
    from kvcluster.support.security.pki import KeyPair

API_VERSION = "cert-manager.io/v1"
KINDS = ("Certificate", "Issuer", "ClusterIssuer")
CERTIFICATE_NAME = "cert-manager.io/certificate-name"
"""The annotation by which a Secret names its Certificate."""
FROM_CERTIFICATE, FROM_SECRET = "cert-manager.io/inject-ca-from", "cert-manager.io/inject-ca-from-secret"
"""The annotations that ask for a CA bundle. Their values are NAMESPACE/NAME."""
INJECTABLE = {
    "MutatingWebhookConfiguration": "admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "ValidatingWebhookConfiguration": "admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "CustomResourceDefinition": "apiextensions.k8s.io/v1/customresourcedefinitions",
    "APIService": "apiregistration.k8s.io/v1/apiservices",
}
MANAGER = "cert-manager"
"""The field manager, so that applying the manifests again keeps the CA bundles."""


def is_provided(obj: Object) -> bool:
    """Returns whether an object is of a kind that this module stands in for."""
    return obj["apiVersion"] == API_VERSION and obj["kind"] in KINDS


async def issue_certificates(
    client: Client, objects: Sequence[Object], default_namespace: str, on_note: Callable[[str], None]
) -> list[str]:
    """Writes the Secrets of the Certificates among `objects`, unless they have a certificate or lack their issuer.

    Returns their names, as NAMESPACE/NAME. Raises ManifestError for a Certificate without a name or a secretName.
    """
    provided = [
        {
            **obj,
            "metadata": {"namespace": default_namespace, **(obj.get("metadata") or {})},
            "spec": obj.get("spec") or {},
        }
        for obj in filter(is_provided, objects)
    ]
    certificates = [obj for obj in provided if obj["kind"] == "Certificate"]
    issued = []
    for certificate in sorted(certificates, key=lambda obj: not obj["spec"].get("isCA")):  # a CA may sign the others
        name, namespace = certificate["metadata"].get("name"), certificate["metadata"]["namespace"]
        if not name or not (secret_name := certificate["spec"].get("secretName")):
            raise ManifestError(f"the Certificate {name or 'without a name'} needs metadata.name and spec.secretName")
        if (await _read_data(client, namespace, secret_name)).get("tls.crt"):
            continue
        if (issuer := await _find_issuer(client, certificate, objects, default_namespace)) is None:
            on_note(f"The Certificate {namespace}/{name} was not issued, because its issuer does not exist.")
            continue
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": secret_name, "namespace": namespace, "annotations": {CERTIFICATE_NAME: name}},
            "type": "kubernetes.io/tls",
            "data": _issue(certificate, await _find_authority(client, certificate, issuer)),
        }
        with ignoring("NotFound"):  # the manifests may have an empty Secret, whose type cannot change
            secret["type"] = (await client.get("secrets", secret_name, namespace))["type"]
        await client.apply("secrets", secret, field_manager=MANAGER, force=True)
        issued.append(f"{namespace}/{secret_name}")
    return issued


async def _find_issuer(
    client: Client, certificate: Object, objects: Sequence[Object], default_namespace: str
) -> Object | None:
    """Returns a Certificate's issuer, from `objects` or else from the cluster. Only a ClusterIssuer serves all namespaces."""
    reference, namespace = certificate["spec"].get("issuerRef") or {}, certificate["metadata"]["namespace"]
    kind, name = reference.get("kind") or "Issuer", reference.get("name")
    for obj in objects:
        metadata = obj.get("metadata") or {}
        is_near = "Cluster" in kind or (metadata.get("namespace") or default_namespace) == namespace
        if (obj["kind"], metadata.get("name")) == (kind, name) and is_near:
            return obj
    if name and kind in KINDS:
        with ignoring("NotFound"):
            return await client.get(f"{API_VERSION}/{kind.lower()}s", name, "" if "Cluster" in kind else namespace)
    return None


async def _find_authority(client: Client, certificate: Object, issuer: Object) -> KeyPair | None:
    """Returns the CA of a Certificate's issuer, if that is a CA issuer whose Secret is in the same namespace."""
    from kvcluster.support.security.pki import KeyPair  # noqa: PLC0415 - cryptography is slow to load

    if secret_name := ((issuer.get("spec") or {}).get("ca") or {}).get("secretName"):
        data = await _read_data(client, certificate["metadata"]["namespace"], secret_name)
        if data.get("tls.crt") and data.get("tls.key"):
            return KeyPair(b64decode(data["tls.crt"]), b64decode(data["tls.key"]))
    return None


def _issue(certificate: Object, authority: KeyPair | None) -> dict[str, str]:
    """Returns the data of a Certificate's Secret."""
    from kvcluster.support.security import pki  # noqa: PLC0415 - cryptography is slow to load

    spec = certificate["spec"]
    if spec.get("isCA"):
        pair = authority = pki.make_ca(MANAGER)
    else:
        names = [*(spec.get("dnsNames") or ()), *(spec.get("ipAddresses") or ())]
        authority = authority or pki.make_ca(MANAGER)
        pair = pki.issue_serving(authority, names or [certificate["metadata"]["name"]])
    files = {"ca.crt": authority.certificate, "tls.crt": pair.certificate, "tls.key": pair.key}
    return {name: b64encode(content).decode() for name, content in files.items()}


async def inject_ca_bundles(client: Client) -> None:
    """Sets the caBundle of each stored object that asks for it, if its Secret exists and it calls a Service.

    One that calls a URL keeps its bundle, which `install_webhooks` may have set.
    """
    secrets, _ = await client.list_all("secrets")
    for kind, resource in INJECTABLE.items():
        for listed in (await client.list_all(resource, metadata_only=True))[0]:  # CRDs are large
            if not (bundle := _find_bundle(_read_annotations(listed), secrets)):
                continue
            obj = await client.get(resource, listed["metadata"]["name"])
            configs = [obj["spec"]] if kind == "APIService" else [hook["clientConfig"] for hook in list_webhooks(obj)]
            if outdated := [config for config in configs if config.get("service") and config.get("caBundle") != bundle]:
                for config in outdated:
                    config["caBundle"] = bundle
                changed = {"webhooks": obj["webhooks"]} if "webhooks" in obj else {"spec": obj["spec"]}
                await client.patch(resource, obj["metadata"]["name"], changed, field_manager=MANAGER)


def _find_bundle(annotations: Object, secrets: Sequence[Object]) -> str:
    for secret in secrets:
        namespace = secret["metadata"]["namespace"]
        names = {
            FROM_SECRET: secret["metadata"]["name"],
            FROM_CERTIFICATE: _read_annotations(secret).get(CERTIFICATE_NAME),
        }
        if any(name and annotations.get(annotation) == f"{namespace}/{name}" for annotation, name in names.items()):
            return str((secret.get("data") or {}).get("ca.crt", ""))
    return ""


async def _read_data(client: Client, namespace: str, name: str) -> Object:
    with ignoring("NotFound"):
        return (await client.get("secrets", name, namespace)).get("data") or {}
    return {}


def _read_annotations(obj: Object) -> Object:
    return (obj.get("metadata") or {}).get("annotations") or {}
