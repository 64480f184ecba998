"""Assembles the admission plugins of a server from its configuration.

Upstream: pkg/kubeapiserver/options/admission.go.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.config import ApiServerConfig
from apiserver.features import parse_version
from apiserver.server.admission import (
    IGNORED_OBJECTS,
    NODE_RESTRICTION,
    OPTIONAL_PLUGINS,
    PLUGINS,
    Plugin,
    default_tolerations,
    owner_references,
    select_plugins,
)
from apiserver.server.auth import Decide


def build_plugins(config: ApiServerConfig, decide: Decide, others: Iterable[Plugin]) -> tuple[Plugin, ...]:
    """Returns the plugins that run, in order, with `others` among them. Raises ValueError for an invalid plugin name."""
    tolerations = default_tolerations(config.not_ready_toleration_s, config.unreachable_toleration_s)
    standard = [tolerations if plugin.name == tolerations.name else plugin for plugin in PLUGINS]
    optional = [*OPTIONAL_PLUGINS, owner_references.build_plugin(decide)]
    off_by_default = {plugin.name for plugin in optional}
    if "Node" not in config.access.authorization_modes:
        off_by_default.add(NODE_RESTRICTION.name)
    if not config.has_own_nodes:
        off_by_default.add(IGNORED_OBJECTS.name)
    plugins = [*standard, *optional, IGNORED_OBJECTS, *others]
    version = parse_version(config.version)
    return select_plugins(plugins, off_by_default, config.enabled_admission, config.disabled_admission, version)
