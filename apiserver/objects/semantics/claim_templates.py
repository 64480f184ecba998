"""The volumes that the claim templates of a StatefulSet give its pods. Pure functions.

Upstream: pkg/controller/statefulset (storageMatches).
"""

from __future__ import annotations

from apiserver.objects import api


def find_missing_volumes(stateful_set: api.StatefulSet, pod: api.Pod) -> list[str]:
    """Returns the names of the claim templates for which the pod has no volume, or a volume from another source.

    The template "data" gives the pod "db-0" a volume "data" from the PVC "data-db-0". A pod can lack it if the StatefulSet was
    deleted without its pods, and created again with a further template.
    """
    missing = []
    for template in stateful_set["spec"].get("volumeClaimTemplates") or ():
        name = template["metadata"]["name"]
        volume = next((volume for volume in pod["spec"].get("volumes") or () if volume["name"] == name), None)
        source = None if volume is None else volume.get("persistentVolumeClaim")
        if source is None or source.get("claimName") != f"{name}-{pod['metadata']['name']}":
            missing.append(name)
    return missing
