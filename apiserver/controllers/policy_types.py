"""Type-checks the CEL expressions of ValidatingAdmissionPolicies, and writes warnings to their status.

Upstream: pkg/controller/validatingadmissionpolicystatus.
"""

from __future__ import annotations

import apiserver.objects.kinds as kinds  # lazy package: the kinds are slow to load and rarely needed
from apiserver.client import Object
from apiserver.controllers.controller import ObjectController
from apiserver.errors import ignoring
from apiserver.features import current_features
from apiserver.objects import api
from apiserver.objects.meta import Type, split_api_version


class PolicyTypesController(ObjectController[api.ValidatingAdmissionPolicy]):
    resource = api.VALIDATING_ADMISSION_POLICIES
    workers = 1

    async def reconcile_object(self, key: str, policy: api.ValidatingAdmissionPolicy) -> None:
        generation = policy["metadata"].get("generation", 0)
        if (policy.get("status") or {}).get("observedGeneration", 0) >= generation:
            return
        from apiserver.objects.kinds.admissionregistration.type_checking import explicit_resources, find_warnings  # noqa: PLC0415 - CEL is slow to load

        types: dict[str, tuple[str, Type | Object]] = {}
        for group, version, plural in explicit_resources(policy):
            kind_and_schema = await self._find(group, version, plural=plural)
            if kind_and_schema is not None:
                types[f"{group}/{version}, Kind={kind_and_schema[0]}"] = kind_and_schema
        kind, params = policy["spec"].get("paramKind"), None
        if kind is not None:
            params = await self._find(*split_api_version(kind["apiVersion"]), kind=kind["kind"])
        warnings = find_warnings(policy, types, params)
        checking: api.TypeChecking = {"expressionWarnings": warnings} if warnings else {}
        status: api.ValidatingAdmissionPolicyStatus = {
            **(policy.get("status") or {}),
            "observedGeneration": generation,
            "typeChecking": checking,
        }
        await self._update_status(api.VALIDATING_ADMISSION_POLICIES, policy, status)

    async def _find(
        self, group: str, version: str, *, plural: str = "", kind: str = ""
    ) -> tuple[str, Type | Object] | None:
        """Finds a resource by its plural or its kind. Returns (kind, type or schema), or None if it is unknown."""
        catalog = kinds.catalog_of(current_features().version)
        known = catalog.find(group, version, plural) if plural else catalog.find_kind(group, version, kind)
        if known is not None:
            return known.kind, known.schema
        crds: list[api.CustomResourceDefinition] = []
        with ignoring("Forbidden"):  # upstream's role for this controller cannot list CRDs
            crds, _ = await self._client.list_all(api.CUSTOM_RESOURCE_DEFINITIONS)
        for crd in crds:
            spec, names = crd["spec"], crd["spec"]["names"]
            if spec["group"] == group and (names["plural"] == plural or names["kind"] == kind):
                schemas = {
                    crd_version["name"]: (crd_version.get("schema") or {}).get("openAPIV3Schema")
                    for crd_version in spec["versions"]
                }
                schema = schemas.get(version)
                if schema is not None:
                    return names["kind"], dict(schema)
        return None
