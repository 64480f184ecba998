"""The rules for the ID tokens of an OpenID Connect (OIDC) issuer: their claims, their signature and their user.

PyJWT only verifies signatures, because its rules for claims differ. Kubernetes requires `exp`, allows a
leeway only for `nbf`, and accepts an `iat` in the future and a `jti` of any type.

Upstream: apiserver/plugin/pkg/authenticator/token/oidc and coreos/go-oidc.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import jwt

from apiserver.objects.meta import JSON_NAMES, decode_base64url, go_quote, parse_json
from apiserver.server.auth.credentials import CREDENTIAL_ID
from apiserver.server.auth.service_account_tokens import SIGNATURE_ONLY, Claims, InvalidTokenError, format_list
from apiserver.server.auth.user import User, with_authenticated

RSA_ALGORITHMS = ("PS256", "PS384", "PS512", "RS256", "RS384", "RS512")
CURVE_ALGORITHMS = {"P-256": "ES256", "P-384": "ES384", "P-521": "ES512"}
ALGORITHMS = (*CURVE_ALGORITHMS.values(), *RSA_ALGORITHMS)
"""The signing algorithms that Kubernetes supports."""

NOT_BEFORE_LEEWAY_S = 60
"""How far the issuer's clock may be ahead, as in go-oidc."""

_NUMBER = re.compile(r"-?(0|[1-9][0-9]{0,17})(\.[0-9]+)?")
_UNMARSHAL = "oidc: verify token: oidc: failed to unmarshal claims"


class Issuer(NamedTuple):
    """The settings for one issuer. A claim whose name is "" is not used. `ca_bundle` is PEM, or empty for the system's CAs."""

    url: str
    discovery_url: str
    ca_bundle: bytes
    audiences: tuple[str, ...]
    algorithms: tuple[str, ...]
    username_claim: str
    username_prefix: str
    groups_claim: str
    groups_prefix: str
    uid_claim: str
    required_claims: Mapping[str, str]


class IssuerKey(NamedTuple):
    """A public key of an issuer, with the algorithms that fit its type."""

    id: str
    algorithms: tuple[str, ...]
    key: Any


def read_claims(token: str) -> Claims:
    """Returns the claims of a token without verifying them; {} if it is not a JWT."""
    if token.count(".") != 2:
        return {}
    try:
        claims = parse_json(decode_base64url(token.split(".")[1]), ValueError)
    except ValueError:
        return {}
    return claims if isinstance(claims, dict) else {}


def issuer_url_of(claims: Claims) -> str:
    """Returns the URL of the issuer that the claims name, or ""."""
    url = claims.get("iss")
    if url == "accounts.google.com":  # upstream's only exception: Google may omit the scheme
        return f"https://{url}"
    return url if isinstance(url, str) else ""


def check_token(issuer: Issuer, token: str, claims: Claims, now_s: float) -> str:
    """Makes the checks that need no key. Returns the ID of the token's key, or "". Raises InvalidTokenError."""
    try:
        header = jwt.get_unverified_header(token)
    except jwt.PyJWTError, RecursionError, TypeError, ValueError:
        raise verification_error("oidc: malformed jwt") from None
    for name in ("sub", "nonce", "at_hash"):
        _read_string(claims.get(name), _UNMARSHAL, f"struct field idToken.{name}")
    _read_time(claims.get("iat", 0))

    audiences = [""] if claims.get("aud", ()) is None else _read_strings(claims.get("aud"), _UNMARSHAL)
    if not any(audience in issuer.audiences for audience in audiences):
        expected = go_quote(issuer.audiences[0])
        if len(issuer.audiences) > 1:
            expected = f"in {format_list(sorted(issuer.audiences))}"
        raise verification_error(f"oidc: expected audience {expected} got {format_list(audiences)}")

    expires_s = _read_time(claims.get("exp", 0))
    if expires_s < now_s:
        raise verification_error(f"oidc: token is expired (Token Expiry: {_format_time(expires_s)})")
    not_before_s = 0 if claims.get("nbf") is None else _read_time(claims["nbf"])
    if now_s + NOT_BEFORE_LEEWAY_S < not_before_s:
        raise verification_error(
            f"oidc: current time {_format_time(now_s)} before the nbf (not before) time: {_format_time(not_before_s)}"
        )

    if header.get("alg") not in issuer.algorithms:
        raise verification_error(
            f"oidc: id token signed with unsupported algorithm, expected {format_list(issuer.algorithms)} "
            f"got {go_quote(str(header.get('alg', '')))}"
        )
    return str(header.get("kid", ""))


def verification_error(reason: str) -> InvalidTokenError:
    return InvalidTokenError(f"oidc: verify token: {reason}")


def is_signed_by(token: str, key_id: str, keys: Iterable[IssuerKey]) -> bool:
    """Returns whether one of the keys has signed the token. Without a `key_id`, all of them are tried."""
    for key in keys:
        if key_id and key.id != key_id:
            continue
        # An RSA key fits several algorithms. PyJWT rejects those that the token does not name before it computes anything.
        for algorithm in key.algorithms:
            try:
                jwt.decode(token, jwt.Key.load(key.key, algorithm), algorithms=[algorithm], options=SIGNATURE_ONLY)
            except jwt.PyJWTError, RecursionError, ValueError:
                continue
            return True
    return False


def map_user(issuer: Issuer, claims: Claims) -> User:
    """Returns the user for the claims of a verified token. Raises InvalidTokenError."""
    _check_distributed_claims(claims, issuer.groups_claim)
    name = _require_string(claims, issuer.username_claim, "username claims")
    if issuer.username_claim == "email":
        is_verified = claims.get("email_verified", True)
        if not isinstance(is_verified, bool | None):
            raise _type_error("oidc: parse 'email_verified' claim", is_verified, "value of type bool")
        if not is_verified:
            raise InvalidTokenError("oidc: email not verified")

    groups: tuple[str, ...] = ()
    if issuer.groups_claim:
        context = f"oidc: parse groups claim {go_quote(issuer.groups_claim)}"
        claimed_groups = _read_strings(claims.get(issuer.groups_claim), context)
        groups = tuple(issuer.groups_prefix + group for group in claimed_groups)
    uid = _require_string(claims, issuer.uid_claim, "uid claim") if issuer.uid_claim else ""

    for claim, wanted in issuer.required_claims.items():
        if claim not in claims:
            raise InvalidTokenError(f"oidc: required claim {claim} not present in ID token")
        value = _read_string(claims[claim], f"oidc: parse claim {claim}")
        if value != wanted:
            raise InvalidTokenError(
                f"oidc: required claim {claim} value does not match. Got = {value}, want = {wanted}"
            )

    extra: dict[str, tuple[str, ...]] = {}
    if isinstance(claims.get("jti"), str) and claims["jti"]:
        extra[CREDENTIAL_ID] = (f"JTI={claims['jti']}",)
    return with_authenticated(User(issuer.username_prefix + name, uid, groups, extra))


def _check_distributed_claims(claims: Claims, groups_claim: str) -> None:
    """Rejects a token whose groups are at another server. Without them, a denial for one of the groups would not apply."""
    names, sources = claims.get("_claim_names") or {}, claims.get("_claim_sources") or {}
    if not isinstance(names, dict) or not isinstance(sources, dict):
        raise InvalidTokenError(f"{_UNMARSHAL}: _claim_names and _claim_sources must be objects")
    if not all(isinstance(source, str) and source in sources for source in names.values()):
        raise verification_error("oidc: source does not exist")
    if groups_claim in names and groups_claim not in claims:
        raise InvalidTokenError("oidc: could not expand distributed claims: this server does not support them")


# Go's decoding of JSON values -----------------------------------------------------------------------------------------


def _require_string(claims: Claims, name: str, purpose: str) -> str:
    context = f"oidc: parse {purpose} {go_quote(name)}"
    if name not in claims:
        raise InvalidTokenError(f"{context}: claim not present")
    return _read_string(claims[name], context)


def _read_string(value: object, context: str, target: str = "value") -> str:
    if not isinstance(value, str | None):
        raise _type_error(context, value, f"{target} of type string")
    return value or ""


def _read_strings(value: object, context: str) -> list[str]:
    """Reads a list of strings, or a single one."""
    if value is None:
        return []
    if isinstance(value, list) and all(isinstance(item, str | None) for item in value):
        return [item or "" for item in value]
    return [_read_string(value, context)]


def _read_time(value: object) -> int:
    """Reads seconds since the epoch. Go's json.Number may be in quotes."""
    if not isinstance(value, int | float | str) or not _NUMBER.fullmatch(str(value)):
        raise _type_error(_UNMARSHAL, value, "value of type json.Number")
    return int(float(value))


def _type_error(context: str, value: object, target: str) -> InvalidTokenError:
    return InvalidTokenError(f"{context}: json: cannot unmarshal {JSON_NAMES[type(value)]} into Go {target}")


def _format_time(time_s: float) -> str:
    try:
        moment = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=time_s)
    except OverflowError:
        return str(time_s)
    return f"{moment:%Y-%m-%d %H:%M:%S} +0000 UTC"
