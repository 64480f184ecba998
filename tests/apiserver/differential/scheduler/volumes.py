"""Generates the storage of a cluster, and the volumes of its pods."""

from __future__ import annotations

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.scheduler.nodes import HOST, LABELS, REGION, ZONE, node_term

_DRIVERS = ["block.example.com", "pool.example.com"]
_STORAGE = "storage.k8s.io/v1"
_BETA_ZONE = "failure-domain.beta.kubernetes.io/zone"


class Storage:
    """The storage objects of one scenario.

    Attributes:
        objects: All objects so far. `volume` adds the PVCs and PVs that a pod needs.
        waiting: The names of the PVCs that wait for their first consumer.
    """

    def __init__(self, choices: Choices, node_names: list[str]) -> None:
        self.objects: list[Object] = []
        self.waiting: set[str] = set()
        self._choices = choices
        self._node_names = node_names
        self._claims: list[tuple[str, str]] = []  # namespace and name
        self._add_classes()
        self._add_drivers()
        for _ in range(choices.randint(3, 10)):
            self._add_volume("local", "Available")

    def _add(self, api_version: str, kind: str, name: str, **fields: object) -> Object:
        self.objects.append({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields})
        return self.objects[-1]

    def _add_classes(self) -> None:
        self._add(_STORAGE, "StorageClass", "immediate", provisioner=_DRIVERS[0])
        provisioners = {"local": "kubernetes.io/no-provisioner", "block": _DRIVERS[0], "pool": _DRIVERS[1]}
        for name, provisioner in provisioners.items():
            added = self._add(_STORAGE, "StorageClass", name, provisioner=provisioner)
            added["volumeBindingMode"] = "WaitForFirstConsumer"
            if self._choices.chance(0.4):
                zones = {"key": ZONE, "values": self._choices.some(LABELS[ZONE], 1, 2)}
                added["allowedTopologies"] = [{"matchLabelExpressions": [zones]}]

    def _add_drivers(self) -> None:
        choices = self._choices
        self._add(_STORAGE, "CSIDriver", _DRIVERS[1], spec={"storageCapacity": choices.chance(0.85)})
        for zone in choices.some(LABELS[ZONE], 1, 3):
            capacity = self._add(_STORAGE, "CSIStorageCapacity", f"pool-{zone}", storageClassName="pool")
            capacity["metadata"]["namespace"] = "one"
            capacity["capacity"] = choices.choice(["2Gi", "6Gi", "100Gi"])
            if choices.chance(0.9):
                capacity["nodeTopology"] = {"matchLabels": {ZONE: zone}}
            if choices.chance(0.3):
                capacity["maximumVolumeSize"] = "4Gi"
        for name in self._node_names:
            drivers = []
            for driver in choices.some(_DRIVERS, 1, 2):
                drivers.append({"name": driver, "nodeID": name})
                if choices.chance(0.85):
                    drivers[-1]["allocatable"] = {"count": choices.randint(0, 3)}
            if choices.chance(0.9):
                self._add(_STORAGE, "CSINode", name, spec={"drivers": drivers})

    def _add_volume(self, storage_class: str, phase: str) -> Object:
        choices = self._choices
        name = f"pv-{len(self.objects)}"
        # No two PVs have the same size, because kube-scheduler would choose between them at random.
        size_mb = choices.choice([1, 4, 8]) * 1024 + len(self.objects)
        spec = {
            "storageClassName": storage_class,
            "capacity": {"storage": f"{size_mb}Mi"},
            "accessModes": choices.choice([["ReadWriteOnce"], ["ReadWriteOnce", "ReadWriteMany"]]),
            "csi": {"driver": choices.choice(_DRIVERS), "volumeHandle": name},
        }
        if choices.chance(0.7 if storage_class == "local" else 0.3):
            host = {"key": HOST, "operator": "In", "values": [choices.choice(self._node_names)]}
            term = {"matchExpressions": [host]} if choices.chance(0.5) else node_term(choices)
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        volume = self._add("v1", "PersistentVolume", name, spec=spec, status={"phase": phase})
        labels = volume["metadata"]["labels"] = {"speed": choices.choice(["fast", "slow"])}
        if choices.chance(0.3):
            labels[choices.weighted({ZONE: 3, _BETA_ZONE: 1})] = "__".join(choices.some(LABELS[ZONE], 1, 2))
        if choices.chance(0.1):
            labels[REGION] = choices.choice(LABELS[REGION])
        return volume

    def volume(self, namespace: str) -> Object:
        """Returns a volume for a pod, without a name."""
        choices = self._choices
        earlier = [claim for claim_namespace, claim in self._claims if claim_namespace == namespace]
        match choices.weighted({"new": 12, "shared": 5 if earlier else 0, "disk": 3, "missing": 0.3, "ephemeral": 0.3}):
            case "new":
                claim_name = self._add_claim(namespace)
            case "shared":
                claim_name = choices.choice(earlier)
            case "missing":
                claim_name = "missing"
            case "ephemeral":
                spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
                return {"ephemeral": {"volumeClaimTemplate": {"spec": spec}}}
            case _:
                return self._inline_disk()
        return {"persistentVolumeClaim": {"claimName": claim_name}}

    def _inline_disk(self) -> Object:
        choices = self._choices
        disk = choices.weighted({"a": 4, "b": 1})
        sources: Object = {
            "iscsi": {"targetPortal": "10.0.0.1", "iqn": f"iqn.2001-04.com.example:{disk}", "lun": 0},
            "rbd": {"monitors": choices.some(["10.0.0.1", "10.0.0.2"], 1, 2), "image": disk},
            "gcePersistentDisk": {"pdName": disk},
            "awsElasticBlockStore": {"volumeID": disk},
        }
        kind = choices.choice(list(sources))
        return {kind: sources[kind] | {"readOnly": choices.chance(0.4)}}

    def _add_claim(self, namespace: str) -> str:
        choices = self._choices
        name = f"pvc-{len(self.objects)}"
        self._claims.append((namespace, name))
        spec: Object = {
            "accessModes": [choices.weighted({"ReadWriteOnce": 5, "ReadWriteMany": 1})],
            "resources": {"requests": {"storage": choices.choice(["1Gi", "3Gi", "5Gi"])}},
            "storageClassName": "immediate",
        }
        claim = self._add("v1", "PersistentVolumeClaim", name, spec=spec)
        claim["metadata"]["namespace"] = namespace
        state = choices.weighted({"bound": 10, "waiting": 7, "unbound": 0.3, "lost": 0.2, "without PV": 0.3})
        if state == "waiting":
            self.waiting.add(name)
            spec["storageClassName"] = choices.choice(["local", "local", "block", "pool"])
            if choices.chance(0.15):
                spec["selector"] = {"matchLabels": {"speed": "fast"}}
            if choices.chance(0.1):
                node_name = choices.choice(self._node_names)
                claim["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": node_name}
            elif choices.chance(0.1):
                reserved = self._add_volume(spec["storageClassName"], "Available")
                reserved["spec"]["claimRef"] = {"namespace": namespace, "name": name}
        elif state != "unbound":
            claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
            spec["volumeName"] = "missing"
            if state == "lost":
                claim["status"] = {"phase": "Lost"}
            if state == "bound":
                self._bind(claim)
        return name

    def _bind(self, claim: Object) -> None:
        choices = self._choices
        volume = self._add_volume("immediate", "Bound")
        volume_name = claim["spec"]["volumeName"] = volume["metadata"]["name"]
        volume["spec"]["claimRef"] = {key: claim["metadata"][key] for key in ("namespace", "name")}
        if choices.chance(0.3):
            claim["spec"]["accessModes"] = volume["spec"]["accessModes"] = ["ReadWriteOncePod"]
        if choices.chance(0.2):
            attachment = {
                "attacher": volume["spec"]["csi"]["driver"],
                "nodeName": choices.choice(self._node_names),
                "source": {"persistentVolumeName": volume_name},
            }
            self._add(_STORAGE, "VolumeAttachment", volume_name, spec=attachment)
