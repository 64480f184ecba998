"""Device presets: GPUs, TPUs and NICs as their DRA drivers publish them, so that real selectors match.

The names come from NVIDIA's dra-driver-nvidia-gpu and gpu-feature-discovery, Kubernetes' example driver,
dra-driver-sriov and dra-driver-google-tpu. A preset returns the same kinds of objects as a user's manifest; see
devices.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple
from uuid import NAMESPACE_DNS, uuid5

from apiserver.objects import api

RESOURCE_V1 = "resource.k8s.io/v1"
PCI_ROOTS = ("pci0000:10", "pci0000:80")
"""The two PCIe roots of a node. Each has half of its GPUs and half of its network functions."""
NODES_PER_DOMAIN = 4
"""The number of nodes in an NVLink domain, which the label nvidia.com/gpu.clique identifies."""
GPUS = 8
GPU_SLICES = 8
"""The number of memory slices of a GPU. Each MIG partition takes some of them."""
GPU_DRIVER = "gpu.nvidia.com"
GPUS_PER_SLICE = 3
"""The GPUs per ResourceSlice. Each GPU has 19 devices, and a slice with counters holds at most 64."""


DeviceObject = api.DeviceClass | api.ResourceSlice | api.Node
_Attributes = dict[str, api.DeviceAttribute]
_Counters = dict[str, api.Counter]


def _string(value: str) -> api.DeviceAttribute:
    return {"string": value}


def _version(value: str) -> api.DeviceAttribute:
    return {"version": value}


def _device_class(name: str, selector: str, extended_resource: str = "") -> api.DeviceClass:
    spec: api.DeviceClassSpec = {"selectors": [{"cel": {"expression": selector}}]}
    if extended_resource:
        spec["extendedResourceName"] = extended_resource
    return {"apiVersion": RESOURCE_V1, "kind": "DeviceClass", "metadata": {"name": name}, "spec": spec}


def _slice(driver: str, fields: api.ResourceSliceSpec) -> api.ResourceSlice:
    return {"apiVersion": RESOURCE_V1, "kind": "ResourceSlice", "spec": {"driver": driver, **fields}}


def _node(labels: dict[str, str], capacity: dict[str, str]) -> api.Node:
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"labels": labels}, "status": {"capacity": capacity}}


# NVIDIA ---------------------------------------------------------------------------------------------------------------


class Partition(NamedTuple):
    """A MIG profile. `number` is its ID, `size` its number of memory slices, and `starts` the possible first slices."""

    profile: str
    number: int
    sm_count: int
    memory: str
    size: int
    starts: range


class Gpu(NamedTuple):
    """An NVIDIA GPU model. `capability` is its CUDA compute capability."""

    product: str
    architecture: str
    capability: str
    memory_mib: int
    sm_count: int
    partitions: tuple[Partition, ...]


H100 = Gpu(
    "NVIDIA H100 80GB HBM3",
    "Hopper",
    "9.0.0",
    81559,
    132,
    (
        Partition("1g.10gb", 19, 16, "9984Mi", 1, range(7)),
        Partition("1g.20gb", 15, 26, "20096Mi", 2, range(0, 8, 2)),
        Partition("2g.20gb", 14, 32, "20096Mi", 2, range(0, 6, 2)),
        Partition("3g.40gb", 9, 60, "40448Mi", 4, range(0, 8, 4)),
        Partition("4g.40gb", 5, 64, "40448Mi", 4, range(1)),
        Partition("7g.80gb", 0, 132, "81152Mi", 8, range(1)),
    ),
)
A100 = Gpu(
    "NVIDIA A100-SXM4-40GB",
    "Ampere",
    "8.0.0",
    40960,
    108,
    (
        Partition("1g.5gb", 19, 14, "4864Mi", 1, range(7)),
        Partition("1g.10gb", 15, 14, "9856Mi", 2, range(0, 8, 2)),
        Partition("2g.10gb", 14, 28, "9984Mi", 2, range(0, 6, 2)),
        Partition("3g.20gb", 9, 42, "20096Mi", 4, range(0, 8, 4)),
        Partition("4g.20gb", 5, 56, "20096Mi", 4, range(1)),
        Partition("7g.40gb", 0, 98, "40448Mi", 8, range(1)),
    ),
)


def _gpu_node(model: Gpu, index: int, **capacity: str) -> api.Node:
    domain = uuid5(NAMESPACE_DNS, f"domain-{index // NODES_PER_DOMAIN}")
    labels = {
        "nvidia.com/gpu.clique": f"{domain}.0",
        "nvidia.com/gpu.count": str(GPUS),
        "nvidia.com/gpu.family": model.architecture.lower(),
        "nvidia.com/gpu.memory": str(model.memory_mib),
        "nvidia.com/gpu.present": "true",
        "nvidia.com/gpu.product": model.product.replace(" ", "-"),
    }
    return _node(labels, {"cpu": "192", "memory": "2Ti", **capacity})


def _gpu_attributes(model: Gpu, kind: str, number: int) -> _Attributes:
    return {
        "type": _string(kind),
        "productName": _string(model.product),
        "brand": _string("Nvidia"),
        "architecture": _string(model.architecture),
        "cudaComputeCapability": _version(model.capability),
        "driverVersion": _version("580.95.5"),
        "cudaDriverVersion": _version("13.0.0"),
        "resource.kubernetes.io/pcieRoot": _string(PCI_ROOTS[number * len(PCI_ROOTS) // GPUS]),
    }


def _gpu(model: Gpu, node: str, number: int) -> api.Device:
    attributes: _Attributes = {
        **_gpu_attributes(model, "gpu", number),
        "uuid": _string(f"GPU-{uuid5(NAMESPACE_DNS, f'{node}-{number}')}"),
        "resource.kubernetes.io/pciBusID": _string(f"0000:{0x10 * (number + 1):02x}:00.0"),
    }
    capacity: dict[str, api.DeviceCapacity] = {"memory": {"value": f"{model.memory_mib}Mi"}}
    return {"name": f"gpu-{number}", "attributes": attributes, "capacity": capacity}


def _gpu_classes() -> list[api.DeviceClass]:
    matches_driver, kind = f"device.driver == '{GPU_DRIVER}'", f"device.attributes['{GPU_DRIVER}'].type"
    return [
        _device_class("gpu.nvidia.com", f"{matches_driver} && {kind} == 'gpu'", "nvidia.com/gpu"),
        _device_class("mig.nvidia.com", f"{matches_driver} && {kind} == 'mig'"),
    ]


def _whole_gpus(model: Gpu, node: str, index: int) -> list[DeviceObject]:
    gpus = [_gpu(model, node, number) for number in range(GPUS)]
    return [_gpu_node(model, index), *_gpu_classes(), _slice(GPU_DRIVER, {"devices": gpus})]


def _plugin_gpus(model: Gpu, node: str, index: int) -> list[DeviceObject]:
    return [_gpu_node(model, index, **{"nvidia.com/gpu": str(GPUS)})]


def _partitionable_gpus(model: Gpu, node: str, index: int) -> list[DeviceObject]:
    counters: list[api.CounterSet] = [
        {"name": f"gpu-{gpu}-counter-set", "counters": _all_counters(model)} for gpu in range(GPUS)
    ]
    devices = [_with_partitions(model, node, number) for number in range(GPUS)]
    slices = [
        _slice(GPU_DRIVER, {"devices": [device for gpu in devices[first : first + GPUS_PER_SLICE] for device in gpu]})
        for first in range(0, GPUS, GPUS_PER_SLICE)
    ]
    return [_gpu_node(model, index), *_gpu_classes(), _slice(GPU_DRIVER, {"sharedCounters": counters}), *slices]


def _counters(memory: str, sm_count: int, slices: range) -> _Counters:
    values = {
        "memory": memory,
        "multiprocessors": str(sm_count),
        **{f"memory-slice-{number}": "1" for number in slices},
    }
    return {name: {"value": value} for name, value in values.items()}


def _all_counters(model: Gpu) -> _Counters:
    return _counters(f"{model.memory_mib}Mi", model.sm_count, range(GPU_SLICES))


def _with_partitions(model: Gpu, node: str, number: int) -> list[api.Device]:
    """Returns a GPU and its possible MIG partitions."""

    def consumed(counters: _Counters) -> api.Device:
        return {"consumesCounters": [{"counterSet": f"gpu-{number}-counter-set", "counters": counters}]}

    whole = _gpu(model, node, number)
    devices: list[api.Device] = [{**whole, **consumed(_all_counters(model))}]
    for partition in model.partitions:
        attributes: _Attributes = {
            **_gpu_attributes(model, "mig", number),
            "profile": _string(partition.profile),
            "parentUUID": whole["attributes"]["uuid"],
        }
        capacity: dict[str, api.DeviceCapacity] = {
            "memory": {"value": partition.memory},
            "multiprocessors": {"value": str(partition.sm_count)},
        }
        for start in partition.starts:
            name = f"gpu-{number}-mig-{partition.profile.replace('.', '')}-{partition.number}-{start}"
            used = consumed(_counters(partition.memory, partition.sm_count, range(start, start + partition.size)))
            devices.append({"name": name, "attributes": attributes, "capacity": capacity, **used})
    return devices


# Other drivers --------------------------------------------------------------------------------------------------------


def _example(node: str, index: int) -> list[DeviceObject]:
    devices: list[api.Device] = [
        {
            "name": f"gpu-{number}",
            "attributes": {
                "index": {"int": number},
                "uuid": _string(f"gpu-{uuid5(NAMESPACE_DNS, f'{node}-{number}')}"),
                "model": _string("LATEST-GPU-MODEL"),
                "driverVersion": _version("1.0.0"),
            },
            "capacity": {"memory": {"value": "80Gi"}},
        }
        for number in range(GPUS)
    ]
    selector = "device.driver == 'gpu.example.com'"
    return [_device_class("gpu.example.com", selector), _slice("gpu.example.com", {"devices": devices})]


def _sriov(node: str, index: int) -> list[DeviceObject]:
    driver = "sriovnetwork.k8snetworkplumbingwg.io"
    functions: list[api.Device] = []
    for card, root in enumerate(PCI_ROOTS):
        bus = f"0000:{0x18 + 0x70 * card:02x}"
        for function in range(8):
            address = f"{bus}:00.{function + 1}" if function < 7 else f"{bus}:01.0"
            attributes: _Attributes = {
                "vendor": _string("15b3"),
                "deviceID": _string("101e"),
                "pfDeviceID": _string("1021"),
                "pciAddress": _string(address),
                "pfPciAddress": _string(f"{bus}:00.0"),
                "PFName": _string(f"ens{card + 1}np0"),
                "EswitchMode": _string("legacy"),
                "vfID": {"int": function},
                "linkType": _string("ethernet"),
                "rdmaCapable": {"bool": True},
                "dra.net/numaNode": {"int": card},
                "resource.kubernetes.io/pciBusID": _string(address),
                "resource.kubernetes.io/pcieRoot": _string(root),
            }
            functions.append({"name": address.replace(":", "-").replace(".", "-"), "attributes": attributes})
    return [_device_class(driver, f"device.driver == '{driver}'"), _slice(driver, {"devices": functions})]


def _tpu(node: str, index: int) -> list[DeviceObject]:
    labels = {
        "cloud.google.com/gke-accelerator-count": "4",
        "cloud.google.com/gke-tpu-accelerator": "tpu-v6e-slice",
        "cloud.google.com/gke-tpu-topology": "4x4",
    }
    devices: list[api.Device] = [
        {
            "name": str(number),
            "attributes": {
                "index": {"int": number},
                "uuid": _string(f"tpu-{uuid5(NAMESPACE_DNS, f'{node}-{number}')}"),
                "tpuGen": _string("v6e"),
            },
        }
        for number in range(4)
    ]
    return [
        _node(labels, {"cpu": "180", "memory": "720Gi"}),
        _device_class("tpu.google.com", 'device.driver == "tpu.google.com"', "google.com/tpu"),
        _slice("tpu.google.com", {"devices": devices}),
    ]


PRESETS: dict[str, Callable[[str, int], list[DeviceObject]]] = {
    "h100": partial(_whole_gpus, H100),
    "h100-mig": partial(_partitionable_gpus, H100),
    "h100-plugin": partial(_plugin_gpus, H100),
    "a100": partial(_whole_gpus, A100),
    "a100-mig": partial(_partitionable_gpus, A100),
    "example-gpu": _example,
    "sriov": _sriov,
    "tpu": _tpu,
}
"""The presets by name. Each takes a node's name and index, and returns its objects."""
