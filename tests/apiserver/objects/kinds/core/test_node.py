"""Validation and table rows of Node (v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, cells, create, find, validation

test_validation = validation("""
Node
spec.taints = [{"key": "a", "effect": "Odd"}, {"key": "b", "effect": "NoSchedule"}, {"key": "b", "effect": "NoSchedule"}]
> metadata.taints[0].effect: Unsupported value: "Odd": supported values: "NoSchedule", "PreferNoSchedule", "NoExecute"
> metadata.taints[2]: Duplicate value: {"Key":"b","Value":"","Effect":"NoSchedule","TimeAdded":null}: taints must be unique by key and effect pair

Node
then spec.taints = [{"key": "k", "effect": "NoSchedule"}, {"key": "k", "effect": "NoSchedule"}]
> metadata.taints[1]: Duplicate value: {"Key":"k","Value":"","Effect":"NoSchedule","TimeAdded":null}: taints must be unique by key and effect pair

Node
spec.providerID = "a"
then spec.providerID = "b"
> spec.providerID: Invalid value: null: field cannot be modified once set

Node
then status = {"capacity": {"cpu": "-1", "attachable-volumes-x": "3"}}
> status.capacity.cpu: Invalid value: "-1": must be greater than or equal to 0
> status.allocatable.cpu: Invalid value: "-1": must be greater than or equal to 0

Node
spec.podCIDRs = ["10.0.0.0/24", "x"]
> spec.podCIDRs[1]: Invalid value: "x": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)
> spec.podCIDRs: Internal error: invalid PodCIDRs. failed to check with dual stack with error:invalid CIDR[1]: <nil> (invalid CIDR address: x)
> spec.podCIDRs: Invalid value: ["10.0.0.0/24","x"]: may specify no more than one CIDR for each IP family

Node
metadata.annotations = {"scheduler.alpha.kubernetes.io/taints": "[{\\"key\\": \\"a\\"}]"}
> metadata.annotations.scheduler.alpha.kubernetes.io/taints[0].effect: Required value
""")


test_accepted = accepted("""
apiVersion: v1
kind: Node
metadata: {name: n}
spec: {podCIDR: 10.244.0.0/24, podCIDRs: [10.244.0.0/24], providerID: "aws:///x", taints: [{key: a, value: b, effect: NoExecute}]}
status: {capacity: {cpu: "4", memory: 8Gi, pods: "110", attachable-volumes-aws-ebs: "39", hugepages-1Gi: "0", example.com/gpu: "1"}}
""")


def test_row():
    node = {
        "metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}},
        "spec": {"unschedulable": True},
        "status": {
            "conditions": [{"type": "Ready", "status": "Unknown"}],
            "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
            "nodeInfo": {"kubeletVersion": "v1.36.2", "osImage": "Linux"},
        },
    }
    assert cells("v1 nodes", node) == [
        "x", "NotReady,SchedulingDisabled", "control-plane", "5m", "v1.36.2", "10.0.0.1", "<none>", "Linux",
        "<unknown>", "<unknown>",
    ]  # fmt: skip


def test_new_nodes_keep_their_status():
    """Kubelets register their nodes together with the status."""
    node = create(find("v1 nodes"), {"metadata": {"name": "n"}, "status": {"capacity": {"cpu": "4000m"}}})
    assert node["status"]["capacity"] == node["status"]["allocatable"] == {"cpu": "4"}


def test_duplicate_addresses_are_rejected_in_an_update():
    address = {"type": "InternalIP", "address": "fd00::1"}
    node = {"metadata": {"name": "n", "resourceVersion": "1"}, "status": {"addresses": [address, address]}}
    (cause,) = find("v1 nodes").validate(node)
    assert cause.field == "status.addresses[1]"
    assert cause.message == 'Duplicate value: {"Type":"InternalIP","Address":"fd00::1"}'
