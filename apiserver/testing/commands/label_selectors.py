"""Rejects a label selector that is really the name of an object, as in `kube.pods("deployment/web")`.

Such a text is a valid label selector, because a label key may have a prefix: it matches the pods that have the label
"deployment/web". No pod has it, so the rule would do nothing. Likewise, `kube.wait("pods", "deleted", label_selector="pod/a")`
would pass while that pod exists. The client and the server accept such a selector, as Kubernetes does.

The rule: a selector is rejected if all of it is TYPE/NAME, and the cluster serves TYPE under a name that kubectl accepts.
So "service/name=web", "!service/name" and "example.com/team" are selectors.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from apiserver.client import Client, Object, ServedResource, discover
from apiserver.errors import StatusError
from apiserver.objects.kinds.catalogs import GROUPS as BUILTIN_GROUPS
from apiserver.objects.meta.selectors import parse_label_selector, serialize_label_selector

_WORD = r"[^\s/,=!<>()]+"
"""Text without a slash, and without the operators of a label selector."""
_REFERENCE = re.compile(f"({_WORD})/({_WORD})")


def split_if_reference(label_selector: str | None) -> tuple[str, str] | None:
    """Returns TYPE and NAME if all of the selector has the form TYPE/NAME, and None otherwise."""
    found = _REFERENCE.fullmatch((label_selector or "").strip())
    return None if found is None else (found[1], found[2])


def build_reference_error(
    label_selector: str,
    resource: ServedResource,
    name: str,
    objects: Sequence[Object],
    selected: ServedResource | None = None,
) -> ValueError:
    """Returns the error for a selector that names an object.

    Args:
        label_selector: The selector, as the user has written it.
        resource: The resource that its TYPE names.
        name: Its NAME.
        objects: The objects of the resource in the selected namespaces. Only those with that name matter.
        selected: The resource whose objects a method such as `kube.wait` selects; None for the pods of a rule.
    """
    reference = label_selector.strip()
    plural = "pods" if selected is None else selected.name.plural
    message = f"label_selector {label_selector!r} names an object, but it must select {plural} by their labels"
    message += _advise(reference, resource, name, objects, selected)
    # Some operators prefix their labels with the name of their CRD, as in "workflows.argoproj.io/workflow".
    may_be_crd_name = resource.name.group not in BUILTIN_GROUPS and "." in reference.partition("/")[0]
    if may_be_crd_name and all(obj["metadata"]["name"] != name for obj in objects):
        message += f'. If it is the key of a label, write it twice: "{reference},{reference}"'
    return ValueError(message)


def _advise(
    reference: str, resource: ServedResource, name: str, objects: Sequence[Object], selected: ServedResource | None
) -> str:
    """Returns the part of the message that says what to pass instead, if the user has meant an object."""
    if selected is not None and (selected.name.group, selected.kind) == (resource.name.group, resource.kind):
        return f'; for that one object, pass "{reference}" as the reference, as in `get` or `wait`'
    if selected is not None and not _is_pods(selected):
        return ', as "app=web" does'
    if _is_pods(resource):
        return f'; to select a pod by its name, pass name="{name}"'
    choices = []
    for obj in objects:
        metadata = obj["metadata"]
        if metadata["name"] == name and (selector := _read_pod_selector(resource.kind, obj)):
            namespace = f', namespace="{metadata["namespace"]}"' if resource.namespaced else ""
            choices.append(f'label_selector="{selector}"{namespace}')
    if not choices:
        return ', as "app=web" does'
    return f"; for the pods of this {resource.kind}, pass {' or '.join(choices)}"


def _is_pods(resource: ServedResource) -> bool:
    return (resource.name.group, resource.name.plural) == ("", "pods")


def _read_pod_selector(kind: str, obj: Object) -> str:
    """Returns the selector of an object's pods, or "" if it has none. A custom resource may have anything in these fields."""
    if kind == "PersistentVolumeClaim":  # its selector is for volumes
        return ""
    try:
        # Most custom resources with a scale subresource have the selector in their status, as a string.
        selector = obj.get("spec", {}).get("selector") or obj.get("status", {}).get("selector") or ""
        if not isinstance(selector, str):
            is_map_of_labels = all(isinstance(value, str) for value in selector.values())  # as in a Service
            selector = serialize_label_selector({"matchLabels": selector} if is_map_of_labels else selector)
        parse_label_selector(selector)  # It may be another kind of selector, such as one of CSS.
    except AttributeError, TypeError, StatusError:
        return ""
    return selector


async def reject_reference(
    client: Client, label_selector: str | None, namespace: str, selected: ServedResource | None = None
) -> None:
    """Raises ValueError if the selector names an object of the client's server. An empty `namespace` means all.

    It sends no request unless the selector has the form TYPE/NAME. `selected` is as for `build_reference_error`.
    """
    reference = split_if_reference(label_selector)
    if label_selector is None or reference is None:
        return
    type_name, name = reference
    resource = (await discover(client)).find(type_name)
    if resource is None:
        return
    try:
        objects, _ = await client.list_all(resource.name, namespace if namespace and resource.namespaced else None)
    except StatusError:  # The objects only improve the message, and the client may not be allowed to list them.
        objects = []
    raise build_reference_error(label_selector, resource, name, objects, selected)
