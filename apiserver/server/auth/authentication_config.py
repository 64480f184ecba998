"""Loads and validates an AuthenticationConfiguration. As upstream, the --oidc-* flags are converted to one.

Upstream: pkg/kubeapiserver/options/authentication.go and apiserver/pkg/apis/apiserver/validation.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from apiserver.config import AccessConfig, find_oidc_flags_problem
from apiserver.errors import Causes
from apiserver.objects.kinds.fields import too_many
from apiserver.objects.meta import Object, duplicate, forbidden, invalid, missing
from apiserver.server.auth.config_files import format_causes, read_config_file
from apiserver.server.auth.id_tokens import ALGORITHMS, Issuer
from kvcluster.support.files.user_files import read_file
from kvcluster.support.security.trust import build_client_context

MAX_ISSUERS = 64
"""Upstream's limit. A file with more issuers is invalid."""

_NO_CEL = "this server does not support CEL expressions in the authentication configuration"
_NO_CLAIM = "claim or expression is required"

_PREFIXED_CLAIM = {"claim": str, "prefix": str, "expression": str}
_JWT_AUTHENTICATOR = {
    "issuer": {
        "url": str,
        "discoveryURL": str,
        "certificateAuthority": str,
        "audiences": [str],
        "audienceMatchPolicy": str,
        "egressSelectorType": str,
    },
    "claimValidationRules": [{"claim": str, "requiredValue": str, "expression": str, "message": str}],
    "claimMappings": {
        "username": _PREFIXED_CLAIM,
        "groups": _PREFIXED_CLAIM,
        "uid": {"claim": str, "expression": str},
        "extra": [{"key": str, "valueExpression": str}],
    },
    "userValidationRules": [{"expression": str, "message": str}],
}
_SHAPE = {"jwt": [_JWT_AUTHENTICATOR], "anonymous": {"enabled": bool, "conditions": [{"path": str}]}}


class AuthenticationConfig(NamedTuple):
    """A valid configuration. `anonymous` is None if the flags decide. Without `anonymous_paths`, it holds for all paths."""

    issuers: list[Issuer]
    anonymous: bool | None = None
    anonymous_paths: tuple[str, ...] = ()


def load_authentication_config(access: AccessConfig) -> AuthenticationConfig:
    """Loads the configuration from the --oidc-* flags, or else from the file. Raises OSError or ValueError."""
    if access.has_oidc_flags:
        if problem := find_oidc_flags_problem(access):
            raise ValueError(problem)
        document: Object = {"jwt": [_convert_flags(access)]}
        algorithms = tuple(access.oidc_signing_algs) or ("RS256",)
    else:
        path = access.authentication_config
        try:
            document = read_config_file(path, "AuthenticationConfiguration", _SHAPE)
        except (OSError, ValueError) as error:
            raise ValueError(f'failed to load authentication configuration from file "{path}": {error}') from None
        algorithms = ALGORITHMS

    if causes := list(_validate(document, access)):
        raise ValueError(f"invalid authentication configuration: {format_causes(causes)}")
    for algorithm in algorithms:
        if algorithm not in ALGORITHMS:
            raise ValueError(f'oidc: unsupported signing alg: "{algorithm}"')

    issuers = [_build_issuer(entry, algorithms) for entry in document.get("jwt", ())]
    if "anonymous" not in document:
        return AuthenticationConfig(issuers)
    paths = tuple(condition.get("path", "") for condition in document["anonymous"].get("conditions", ()))
    return AuthenticationConfig(issuers, document["anonymous"].get("enabled", False), paths)


def _convert_flags(access: AccessConfig) -> Object:
    prefix = access.oidc_username_prefix
    if prefix == "-":
        prefix = ""
    elif not prefix and access.oidc_username_claim != "email":
        prefix = f"{access.oidc_issuer_url}#"

    required = {}
    for pair in filter(None, access.oidc_required_claims):
        claim, equals, value = pair.partition("=")
        if not equals:
            raise ValueError(
                f'invalid argument "{pair}" for "--oidc-required-claim" flag: malformed pair, expect string=string'
            )
        required[claim.strip()] = value.strip()

    issuer = {"url": access.oidc_issuer_url, "audiences": [access.oidc_client_id]}
    if access.oidc_ca_file:
        issuer["certificateAuthority"] = read_file(access.oidc_ca_file).decode(errors="replace")
    return {
        "issuer": issuer,
        "claimValidationRules": [{"claim": claim, "requiredValue": value} for claim, value in required.items()],
        "claimMappings": {
            "username": {"claim": access.oidc_username_claim, "prefix": prefix},
            "groups": {"claim": access.oidc_groups_claim, "prefix": access.oidc_groups_prefix},
        },
    }


def _build_issuer(entry: Object, algorithms: tuple[str, ...]) -> Issuer:
    issuer, mappings = entry["issuer"], entry["claimMappings"]
    well_known_url = issuer["url"].removesuffix("/") + "/.well-known/openid-configuration"
    rules = entry.get("claimValidationRules", ())
    return Issuer(
        url=issuer["url"],
        discovery_url=issuer.get("discoveryURL") or well_known_url,
        ca_bundle=issuer.get("certificateAuthority", "").encode(),
        audiences=tuple(issuer["audiences"]),
        algorithms=algorithms,
        username_claim=mappings["username"]["claim"],
        username_prefix=mappings["username"]["prefix"],
        groups_claim=mappings.get("groups", {}).get("claim", ""),
        groups_prefix=mappings.get("groups", {}).get("prefix", ""),
        uid_claim=mappings.get("uid", {}).get("claim", ""),
        required_claims={rule["claim"]: rule.get("requiredValue", "") for rule in rules},
    )


# Validation -----------------------------------------------------------------------------------------------------------


def _validate(document: Object, access: AccessConfig) -> Causes:
    entries = document.get("jwt", ())
    if len(entries) > MAX_ISSUERS:
        yield too_many("jwt", len(entries), MAX_ISSUERS)
        return
    seen_urls: dict[str, set[str]] = {"url": set(), "discoveryURL": set()}
    for index, entry in enumerate(entries):
        path, issuer = f"jwt[{index}]", entry.get("issuer", {})
        yield from _validate_issuer(issuer, f"{path}.issuer", access.service_account_issuers)
        yield from _validate_rules(entry.get("claimValidationRules", ()), f"{path}.claimValidationRules")
        yield from _validate_mappings(entry.get("claimMappings", {}), f"{path}.claimMappings")
        if entry.get("userValidationRules"):
            yield forbidden(f"{path}.userValidationRules", _NO_CEL)
        for field, seen in seen_urls.items():
            url = issuer.get(field, "")
            if url and url in seen:
                yield duplicate(f"{path}.issuer.{field}", url)
            seen.add(url)

    anonymous = document.get("anonymous")
    if anonymous is None:
        return
    if access.anonymous_auth is not None:
        yield forbidden(
            "anonymous",
            "--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration file",
        )
    if anonymous.get("conditions") and not anonymous.get("enabled"):
        detail = "enabled should be set to true when conditions are defined"
        yield invalid("anonymous.conditions", anonymous["conditions"], detail)


def _validate_issuer(issuer: Object, path: str, own_issuers: Sequence[str]) -> Causes:
    url = issuer.get("url", "")
    if url in own_issuers:
        detail = f"URL must not overlap with disallowed issuers: [{' '.join(sorted(own_issuers))}]"
        yield invalid(f"{path}.url", url, detail)
    yield from _validate_url(url, f"{path}.url")
    if discovery_url := issuer.get("discoveryURL"):
        if discovery_url.rstrip("/") == url.rstrip("/"):
            yield invalid(f"{path}.discoveryURL", discovery_url, "discoveryURL must be different from URL")
        yield from _validate_url(discovery_url, f"{path}.discoveryURL")

    yield from _validate_audiences(issuer.get("audiences", ()), issuer.get("audienceMatchPolicy", ""), path)
    if issuer.get("certificateAuthority"):
        try:
            build_client_context(issuer["certificateAuthority"].encode())
        except ValueError:
            detail = "data does not contain any valid RSA or ECDSA certificates"
            yield invalid(f"{path}.certificateAuthority", "<omitted>", detail)
    if issuer.get("egressSelectorType"):
        yield forbidden(f"{path}.egressSelectorType", "this server has no egress selector")


def _validate_url(url: str, path: str) -> Causes:
    if not url:
        yield missing(path)
        return
    try:
        parsed = urlsplit(url)
        _ = parsed.port  # it is parsed on access
    except ValueError as error:
        yield invalid(path, url, str(error))
        return
    if not url.isprintable():  # urlsplit drops line breaks, and spaces before the scheme
        yield invalid(path, url, "net/url: invalid control character in URL")
    if not url.lower().startswith("https:"):
        yield invalid(path, url, "URL scheme must be https")
    if parsed.username is not None:
        yield invalid(path, url, "URL must not contain a username or password")
    if parsed.query:
        yield invalid(path, url, "URL must not contain a query")
    if parsed.fragment:
        yield invalid(path, url, "URL must not contain a fragment")


def _validate_audiences(audiences: Sequence[str], policy: str, issuer_path: str) -> Causes:
    path, policy_path = f"{issuer_path}.audiences", f"{issuer_path}.audienceMatchPolicy"
    if not audiences:
        yield missing(path, f"at least one {path} is required")
    for index, audience in enumerate(audiences):
        if not audience:
            yield missing(f"{path}[{index}]")
        if audience in audiences[:index]:
            yield duplicate(f"{path}[{index}]", audience)
    if len(audiences) > 1 and policy != "MatchAny":
        yield invalid(policy_path, policy, "audienceMatchPolicy must be MatchAny for multiple audiences")
    if len(audiences) == 1 and policy not in ("", "MatchAny"):
        yield invalid(policy_path, policy, "audienceMatchPolicy must be empty or MatchAny for single audience")


def _validate_rules(rules: Sequence[Object], rules_path: str) -> Causes:
    seen = set()
    for index, rule in enumerate(rules):
        path, claim = f"{rules_path}[{index}]", rule.get("claim", "")
        if rule.get("expression"):
            yield from _reject_expression(rule, path, claim)
        elif not claim:
            yield missing(path, _NO_CLAIM)
        else:
            if rule.get("message"):
                yield invalid(f"{path}.message", rule["message"], "may not be specified when claim is set")
            if claim in seen:
                yield duplicate(f"{path}.claim", claim)
            seen.add(claim)


def _validate_mappings(mappings: Object, mappings_path: str) -> Causes:
    for field in ("username", "groups", "uid"):
        path, mapping = f"{mappings_path}.{field}", mappings.get(field, {})
        if mapping.get("expression"):
            yield from _reject_expression(mapping, path, "")
        elif field == "username" and not mapping.get("claim"):
            yield missing(path, _NO_CLAIM)
        elif field != "uid" and mapping.get("claim") and "prefix" not in mapping:
            detail = "prefix is required when claim is set. It can be set to an empty string to disable prefixing"
            yield missing(f"{path}.prefix", detail)
    if mappings.get("extra"):
        yield forbidden(f"{mappings_path}.extra", _NO_CEL)


def _reject_expression(parent: Object, path: str, shown_value: str) -> Causes:
    if parent.get("claim"):
        yield invalid(path, shown_value, "claim and expression can't both be set")
    else:
        yield forbidden(f"{path}.expression", _NO_CEL)
