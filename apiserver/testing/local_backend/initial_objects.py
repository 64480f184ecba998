"""InitialObjects: the objects of the arguments `install` and `apply`, which a fake cluster has from its start."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import orjson

from apiserver.client import Manifests, Object
from apiserver.cluster.control_plane import ControlPlane
from apiserver.config import ApiServerConfig, features_of
from apiserver.testing.commands.installation import has_callers
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.manifests.applied import AppliedObjects, load_applied, store_crds
from apiserver.testing.manifests.packages import has_chart, list_custom_kinds, reject_bundles, render_charts

ValidateCrds = Callable[[AppliedObjects, ApiServerConfig], Awaitable[None]]
"""Applies CRDs to a scratch cluster with these settings, and puts the result into `stored_crds`."""


class InitialObjects:
    """Reads the manifests at once, and writes their objects during the start. Raises ManifestError if one is unreadable.

    Args:
        install: The manifests of an operator.
        apply: The other manifests.
        config: The settings of the API server, for whose version and resources charts are rendered.
    """

    def __init__(self, install: Manifests, apply: Manifests, config: ApiServerConfig) -> None:
        self._applied = load_applied(apply)
        reject_bundles(install)
        self._render = partial(self._render_charts, install, config) if has_chart(install) else None
        self._installed = load_applied(self._render([]) if self._render else install)
        self._are_crds_stored = False

    def _render_charts(self, install: Manifests, config: ApiServerConfig, stored_crds: list[Object]) -> Manifests:
        from apiserver.server.assembly.server import list_builtin_kinds  # noqa: PLC0415 - the server is slow to load

        kinds = list_builtin_kinds(config) + list_custom_kinds([*stored_crds, *map(orjson.loads, self._applied.crds)])
        return render_charts(install, "default", f"v{features_of(config).release}", kinds, may_reuse=True)

    @property
    def is_empty(self) -> bool:
        """Whether the manifests have no object at all."""
        return not any(given.crds or given.others for given in (self._installed, self._applied))

    @property
    def has_unstored(self) -> bool:
        """Whether any object is left for `write`."""
        return bool(self._find_unstored(self._installed) or self._find_unstored(self._applied))

    def count_settles(self) -> int:
        """Returns how often a start on an empty store lets the controllers process these objects."""
        if has_callers(self._installed.others):
            return 2  # `install` also waits before it creates the callers
        return 1 if self._installed.others or self._applied.others else 0

    async def store_crds(self, plane: ControlPlane, config: ApiServerConfig, validate: ValidateCrds) -> None:
        """Writes the CRDs into an empty store before the API server starts, which is faster than applying them."""
        for given in (self._installed, self._applied):
            if not given.crds:
                continue
            server = ApiServerConfig(
                version=config.version, feature_gates=config.feature_gates, runtime_config=config.runtime_config
            )
            if server not in given.stored_crds:
                await validate(given, server)
            await store_crds(given.stored_crds[server], plane.server.registry, plane.kv)
        self._are_crds_stored = True

    async def write(self, commands: ObjectCommands) -> None:
        """Installs and applies the objects that `store_crds` has not stored."""
        # A store that was not empty may have CRDs, for which a chart renders more objects.
        if self._render and not self._are_crds_stored and (crds := await commands.list("customresourcedefinitions")):
            self._installed = load_applied(self._render([*crds]))
        if to_install := self._find_unstored(self._installed):
            await commands.install(to_install)
        await commands.apply(self._find_unstored(self._applied))

    def _find_unstored(self, given: AppliedObjects) -> Sequence[Object | str]:
        if self._are_crds_stored:
            return given.others
        return [*given.crds, *given.others]
