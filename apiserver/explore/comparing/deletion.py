"""What may rightly differ from the references once a sample has been deleted."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatchcase

from apiserver.client import is_deleting
from apiserver.explore.comparing.comparison import Comparison
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName


def allow_for_deletion(comparison: Comparison, state: EndState, *, may_be_unaware: bool) -> Comparison:
    """Returns the comparison without the alarms that nearly every correct operator would get.

    An operator that reads from a cache creates a dependent again if it learns of its deletion before that of the sample.
    The garbage collector removes it, and nothing is lost. So it only counts as transient.

    Args:
        comparison: How the state differs from the references.
        state: The state.
        may_be_unaware: Whether the operator may have missed a step. It then need not have created what the references
            leave behind, such as a volume.
    """
    living = [name for name, obj in state.objects.items() if not is_deleting(obj)]
    deleted = [name for name, _ in state.deleted]
    collected = [one for one in comparison.recreated if not _is_among(one.name, living)]
    return Comparison(
        [
            one
            for one in comparison.differences
            if not (may_be_unaware and one.kind == "missing") or _is_among(one.name, deleted)
        ],
        [one for one in comparison.recreated if one not in collected],
        [*comparison.transient, *(one._replace(kind="transient") for one in collected)],
    )


def _is_among(stable: ObjectName, names: Iterable[ObjectName]) -> bool:
    return any(name.group_kind == stable.group_kind and fnmatchcase(name.name, stable.name) for name in names)
