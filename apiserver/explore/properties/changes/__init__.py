"""Derives changes of a sample from the schema of its CRD.

derivation   the changes and their order, and the specs that cannot work
built_in     the schemas of built-in kinds, which have no CRD
fields       the fields of a sample, and those that its schema adds
meaning      what the name and the place of a field say about it: a reference, a selector, a part of a pod
values       plausible values
validity     whether a changed sample is valid by its schema, and as a pod
dry_run      whether the server accepts it, with its CEL rules and webhooks
"""

from apiserver.explore.properties.changes.built_in import build_schema
from apiserver.explore.properties.changes.derivation import (
    Change,
    derive_broken,
    derive_changes,
    derive_toggles,
    list_unchanged,
)
from apiserver.explore.properties.changes.dry_run import find_rejection
