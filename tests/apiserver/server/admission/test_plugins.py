"""The single admission plugins: how each changes objects, and which it rejects."""

from __future__ import annotations

import pytest

from apiserver import ApiServerConfig
from apiserver.server.admission import DELETE, UPDATE, service_account
from apiserver.server.assembly.admission_chain import build_plugins
from apiserver.server.auth import ALWAYS_ALLOW
from tests.apiserver.server.admission.conftest import BY_NAME, Cluster, Object, named, team_pod
from tests.helpers import builders

pytestmark = pytest.mark.usefixtures("default_version")


def test_plugins_run_in_the_order_of_kubernetes():
    """kube-apiserver 1.34.3 has logged this order of the mutating plugins, and its policies and webhooks after them."""
    optional = ("AlwaysPullImages", "ExtendedResourceToleration", "NodeRestriction")
    plugins = build_plugins(ApiServerConfig(version="1.34", enabled_admission=optional), ALWAYS_ALLOW.decide, ())
    assert [plugin.name for plugin in plugins if plugin.mutate and plugin.name != "ApiServerAddresses"] == [
        "NamespaceLifecycle",
        "LimitRanger",
        "ServiceAccount",
        "NodeRestriction",
        "TaintNodesByCondition",
        "AlwaysPullImages",
        "Priority",
        "DefaultTolerationSeconds",
        "ExtendedResourceToleration",
        "DefaultStorageClass",
        "StorageObjectInUseProtection",
        "RuntimeClass",
        "DefaultIngressClass",
        "PodTopologyLabels",
    ]


# Namespaces -----------------------------------------------------------------------------------------------------------


async def test_objects_need_a_namespace_that_exists_and_is_not_terminating():
    plugin = BY_NAME["NamespaceLifecycle"]
    ending = {**named("team", deletionTimestamp="2026-01-01T00:00:00Z"), "status": {"phase": "Terminating"}}
    missing = await Cluster().reject(plugin, "v1 pods", team_pod())
    assert (missing.code, missing.message) == (404, 'namespaces "team" not found')
    error = await Cluster(namespaces=[ending]).reject(plugin, "v1 pods", team_pod())
    assert error.message == (
        'pods "p" is forbidden: unable to create new content in namespace team because it is being terminated'
    )
    assert error.details is not None
    assert error.details["causes"] == [
        {
            "reason": "NamespaceTerminating",
            "message": "namespace team is being terminated",
            "field": "metadata.namespace",
        }
    ]
    await Cluster(namespaces=[ending]).admit(plugin, "v1 pods", team_pod(), UPDATE, team_pod())


async def test_some_namespaces_cannot_be_deleted():
    plugin = BY_NAME["NamespaceLifecycle"]
    error = await Cluster().reject(plugin, "v1 namespaces", None, DELETE, named("kube-system"))
    assert error.message == 'namespaces "kube-system" is forbidden: this namespace may not be deleted'
    await Cluster().admit(plugin, "v1 namespaces", None, DELETE, named("kube-node-lease"))


# Pods -----------------------------------------------------------------------------------------------------------------


async def test_pods_get_the_token_of_their_service_account():
    cluster = Cluster(serviceaccounts=[{**named("default", "team"), "imagePullSecrets": [{"name": "s"}]}])
    given = team_pod(initContainers=[{"name": "i", "image": "i"}])
    spec = (await cluster.admit(BY_NAME["ServiceAccount"], "v1 pods", given))["spec"]
    assert spec["serviceAccountName"] == spec["serviceAccount"] == "default"
    assert spec["imagePullSecrets"] == [{"name": "s"}]
    (volume,) = spec["volumes"]
    assert volume["name"].startswith("kube-api-access-") and len(volume["name"]) == len("kube-api-access-") + 5
    assert volume["projected"]["defaultMode"] == 420
    assert volume["projected"]["sources"][0] == {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}}
    assert volume["projected"]["sources"][1]["configMap"]["name"] == "kube-root-ca.crt"
    mount = {"name": volume["name"], "readOnly": True, "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}
    assert spec["containers"][0]["volumeMounts"] == spec["initContainers"][0]["volumeMounts"] == [mount]


async def test_equal_pods_of_a_service_account_stay_equal():
    cluster = Cluster(serviceaccounts=[named(name, "team", uid=name) for name in ("default", "other")])
    plugin = BY_NAME["ServiceAccount"]

    async def spec_of(uid, **spec):
        given = team_pod(**spec)
        given["metadata"]["uid"] = uid
        return (await cluster.admit(plugin, "v1 pods", given))["spec"]

    spec = await spec_of("1")
    assert await spec_of("2") == spec
    assert (await spec_of("3", serviceAccountName="other"))["volumes"] != spec["volumes"]


async def test_tokens_are_mounted_only_if_needed():
    plugin = BY_NAME["ServiceAccount"]
    without_tokens = Cluster(serviceaccounts=[{**named("default", "team"), "automountServiceAccountToken": False}])
    assert "volumes" not in (await without_tokens.admit(plugin, "v1 pods", team_pod()))["spec"]
    assert (
        "volumes"
        in (await without_tokens.admit(plugin, "v1 pods", team_pod(automountServiceAccountToken=True)))["spec"]
    )
    mounted = team_pod()
    mounted["spec"]["containers"][0]["volumeMounts"] = [
        {"name": "v", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}
    ]
    cluster = Cluster(serviceaccounts=[named("default", "team")])
    assert "volumes" not in (await cluster.admit(plugin, "v1 pods", mounted))["spec"]


async def test_pods_wait_until_the_default_service_account_exists():
    cluster = Cluster(serviceaccounts=[])
    waits: list[float] = []

    async def sleep(seconds: float) -> None:
        waits.append(seconds)
        if len(waits) == 3:
            cluster.objects["serviceaccounts"].append(named("default", "team"))

    await cluster.admit(service_account(sleep), "v1 pods", team_pod())
    assert len(waits) == 3


async def test_pods_wait_at_most_a_second_and_never_for_other_service_accounts():
    waits: list[float] = []

    async def sleep(seconds: float) -> None:
        waits.append(seconds)

    plugin = service_account(sleep)
    error = await Cluster().reject(plugin, "v1 pods", team_pod(serviceAccountName="bot"))
    assert error.message == (
        'pods "p" is forbidden: error looking up service account team/bot: serviceaccount "bot" not found'
    )
    assert (error.code, waits) == (403, [])
    assert (await Cluster().reject(plugin, "v1 pods", team_pod())).code == 403
    assert sum(waits) == pytest.approx(0.9)


async def test_mirror_pods_cannot_have_a_service_account():
    mirror = team_pod()
    mirror["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    assert "serviceAccountName" not in (await Cluster().admit(BY_NAME["ServiceAccount"], "v1 pods", mirror))["spec"]
    mirror["spec"]["serviceAccountName"] = "a"
    assert "mirror pod" in (await Cluster().reject(BY_NAME["ServiceAccount"], "v1 pods", mirror)).message


async def test_priorities_come_from_priority_classes():
    high = {**named("high"), "value": 100, "preemptionPolicy": "Never"}
    low = {**named("low"), "value": 5, "globalDefault": True}
    cluster = Cluster(priorityclasses__scheduling__k8s__io=[high])
    spec = (await cluster.admit(BY_NAME["Priority"], "v1 pods", team_pod()))["spec"]
    assert (spec["priority"], spec["preemptionPolicy"]) == (0, "PreemptLowerPriority")
    spec = (await cluster.admit(BY_NAME["Priority"], "v1 pods", team_pod(priorityClassName="high")))["spec"]
    assert (spec["priority"], spec["preemptionPolicy"]) == (100, "Never")
    error = await cluster.reject(BY_NAME["Priority"], "v1 pods", team_pod(priorityClassName="none"))
    assert error.message == 'pods "p" is forbidden: no PriorityClass with name none was found'
    error = await cluster.reject(BY_NAME["Priority"], "v1 pods", team_pod(priority=3))
    assert "the integer value of priority (3) must not be provided in pod spec" in error.message
    cluster = Cluster(priorityclasses__scheduling__k8s__io=[high, low])
    spec = (await cluster.admit(BY_NAME["Priority"], "v1 pods", team_pod()))["spec"]
    assert (spec["priorityClassName"], spec["priority"]) == ("low", 5)
    second = {**named("second"), "value": 1, "globalDefault": True}
    error = await cluster.reject(BY_NAME["Priority"], "scheduling.k8s.io/v1 priorityclasses", second)
    assert "PriorityClass low is already marked as default. Only one default can exist" in error.message
    await cluster.admit(BY_NAME["Priority"], "scheduling.k8s.io/v1 priorityclasses", low, UPDATE, low)


async def test_pods_tolerate_failing_nodes_for_five_minutes():
    spec = (await Cluster().admit(BY_NAME["DefaultTolerationSeconds"], "v1 pods", team_pod()))["spec"]
    assert [(t["key"], t["tolerationSeconds"]) for t in spec["tolerations"]] == [
        ("node.kubernetes.io/not-ready", 300),
        ("node.kubernetes.io/unreachable", 300),
    ]
    tolerant = team_pod(tolerations=[{"operator": "Exists"}])
    spec = (await Cluster().admit(BY_NAME["DefaultTolerationSeconds"], "v1 pods", tolerant))["spec"]
    assert spec["tolerations"] == [{"operator": "Exists"}]


async def test_runtime_classes_set_overhead_and_scheduling():
    heavy = {
        **named("heavy"),
        "handler": "h",
        "overhead": {"podFixed": {"cpu": "250m"}},
        "scheduling": {"nodeSelector": {"vm": "yes"}, "tolerations": [{"key": "vm", "operator": "Exists"}]},
    }
    cluster = Cluster(runtimeclasses__node__k8s__io=[heavy])
    spec = (await cluster.admit(BY_NAME["RuntimeClass"], "v1 pods", team_pod(runtimeClassName="heavy")))["spec"]
    assert (spec["overhead"], spec["nodeSelector"]) == ({"cpu": "250m"}, {"vm": "yes"})
    assert spec["tolerations"] == [{"key": "vm", "operator": "Exists"}]
    for changed, message in (
        ({"runtimeClassName": "none"}, 'pod rejected: RuntimeClass "none" not found'),
        ({"runtimeClassName": "heavy", "overhead": {"cpu": "1"}}, "doesn't match RuntimeClass's defined Overhead"),
        ({"overhead": {"cpu": "1"}}, "Pod Overhead set without corresponding RuntimeClass defined Overhead"),
        ({"runtimeClassName": "heavy", "nodeSelector": {"vm": "no"}}, "runtimeClass.scheduling.nodeSelector[vm] = yes"),
    ):
        assert message in (await cluster.reject(BY_NAME["RuntimeClass"], "v1 pods", team_pod(**changed))).message


async def test_bound_pods_get_the_zone_of_their_node_as_a_label():
    node = named("n", labels={"topology.kubernetes.io/zone": "a", "other": "b"})
    cluster = Cluster(nodes=[node])
    binding = {**named("p", "team"), "target": {"name": "n"}}
    await cluster.admit(BY_NAME["PodTopologyLabels"], "v1 pods", binding, subresource="binding")
    assert binding["metadata"]["labels"] == {"topology.kubernetes.io/zone": "a"}
    changed = team_pod(nodeName="n")
    await cluster.admit(BY_NAME["PodTopologyLabels"], "v1 pods", changed, UPDATE, team_pod())
    assert "labels" not in changed["metadata"]


async def test_a_pod_cannot_become_larger_than_its_node():
    node = {**named("n"), "status": {"allocatable": {"cpu": "4", "memory": "8Gi"}}}
    windows = {**node, "metadata": {"name": "w", "labels": {"kubernetes.io/os": "windows"}}}
    cluster, plugin = Cluster(nodes=[node, windows]), BY_NAME["PodResizeValidator"]

    def sized(cpu: str, node_name: str = "n") -> Object:
        return team_pod(nodeName=node_name, containers=[{"name": "c", "resources": {"requests": {"cpu": cpu}}}])

    await cluster.admit(plugin, "v1 pods", sized("4"), UPDATE, sized("1"), "resize")
    error = await cluster.reject(plugin, "v1 pods", sized("20"), UPDATE, sized("1"), "resize")
    assert (error.code, error.message) == (
        403,
        'pods "p" is forbidden: node didn\'t have enough allocatable resources: cpu, requested: 20000, allocatable: 4000',
    )
    assert error.details is not None and error.details["causes"] == [{"reason": "NodeCapacity"}]
    for name, message in (
        ("gone", 'node "gone" not found'),
        ("w", 'only supported on linux nodes, node "w" is "windows"'),
    ):
        assert (
            message in (await cluster.reject(plugin, "v1 pods", sized("2", name), UPDATE, sized("1"), "resize")).message
        )


async def test_a_pod_is_resized_only_if_its_kubelet_can_do_it():
    nodes = [
        named("old"),
        {**named("new"), "status": {"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]}},
    ]
    cluster, plugin = Cluster(nodes=nodes), BY_NAME["NodeDeclaredFeatureValidator"]

    def sized(cpu: str, node_name: str) -> Object:
        return team_pod(nodeName=node_name, resources={"requests": {"cpu": cpu}})

    await cluster.admit(plugin, "v1 pods", sized("2", "new"), UPDATE, sized("1", "new"), "resize")
    error = await cluster.reject(plugin, "v1 pods", sized("2", "old"), UPDATE, sized("1", "old"), "resize")
    assert error.message == (
        'pods "p" is forbidden: pod update requires features InPlacePodLevelResourcesVerticalScaling '
        'which are not available on node "old"'
    )


# Nodes, storage and ingresses -----------------------------------------------------------------------------------------


async def test_new_nodes_are_tainted_as_not_ready():
    node = await Cluster().admit(BY_NAME["TaintNodesByCondition"], "v1 nodes", named("n"))
    assert node["spec"]["taints"] == [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]
    again = await Cluster().admit(BY_NAME["TaintNodesByCondition"], "v1 nodes", node)
    assert len(again["spec"]["taints"]) == 1


async def test_pvcs_get_the_newest_default_storage_class():
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    classes = [
        named("old", annotations=default, creationTimestamp="2026-01-01T00:00:00Z"),
        named("new", annotations=default, creationTimestamp="2026-02-01T00:00:00Z"),
        named("other", creationTimestamp="2026-03-01T00:00:00Z"),
    ]
    cluster = Cluster(storageclasses__storage__k8s__io=classes)
    plugin, kind = BY_NAME["DefaultStorageClass"], "v1 persistentvolumeclaims"
    claim = await cluster.admit(plugin, kind, {**named("c", "team"), "spec": {}})
    assert claim["spec"]["storageClassName"] == "new"
    none = await cluster.admit(plugin, kind, {**named("c", "team"), "spec": {"storageClassName": ""}})
    assert none["spec"]["storageClassName"] == ""
    assert (await Cluster().admit(plugin, kind, {**named("c", "team"), "spec": {}}))["spec"] == {}


async def test_pvs_and_pvcs_get_a_finalizer():
    volume = await Cluster().admit(BY_NAME["StorageObjectInUseProtection"], "v1 persistentvolumes", named("v"))
    assert volume["metadata"]["finalizers"] == ["kubernetes.io/pv-protection"]
    claim = await Cluster().admit(
        BY_NAME["StorageObjectInUseProtection"], "v1 persistentvolumeclaims", named("c", "team", finalizers=["a/b"])
    )
    assert claim["metadata"]["finalizers"] == ["a/b", "kubernetes.io/pvc-protection"]


async def test_pvcs_can_only_grow_if_their_class_allows_it():
    def team_pvc(size: str, phase: str = "Bound", name: str = "grows") -> Object:
        return builders.pvc("c", size, namespace="team", status={"phase": phase}, storageClassName=name)

    classes = [{**named("grows"), "allowVolumeExpansion": True}, named("fixed")]
    cluster, plugin = Cluster(storageclasses__storage__k8s__io=classes), BY_NAME["PersistentVolumeClaimResize"]
    kind = "v1 persistentvolumeclaims"
    await cluster.admit(plugin, kind, team_pvc("2Gi"), UPDATE, team_pvc("1Gi"))
    await cluster.admit(plugin, kind, team_pvc("1Gi", name="fixed"), UPDATE, team_pvc("1024Mi", name="fixed"))
    error = await cluster.reject(plugin, kind, team_pvc("2Gi", "Pending"), UPDATE, team_pvc("1Gi", "Pending"))
    assert "Only bound persistent volume claims can be expanded" in error.message
    error = await cluster.reject(plugin, kind, team_pvc("2Gi", name="fixed"), UPDATE, team_pvc("1Gi", name="fixed"))
    assert "only dynamically provisioned pvc can be resized" in error.message


async def test_ingresses_get_the_default_class():
    found = named("nginx", annotations={"ingressclass.kubernetes.io/is-default-class": "true"})
    cluster, kind = Cluster(ingressclasses__networking__k8s__io=[found]), "networking.k8s.io/v1 ingresses"
    plugin = BY_NAME["DefaultIngressClass"]
    new = {**named("i", "team"), "spec": {}}
    assert (await cluster.admit(plugin, kind, new))["spec"]["ingressClassName"] == "nginx"
    old = {**named("i", "team", annotations={"kubernetes.io/ingress.class": "x"}), "spec": {}}
    assert (await cluster.admit(plugin, kind, old))["spec"] == {}


ANY_GPU = {"key": "gpu", "operator": "Exists"}
ONE_GPU = {"key": "gpu", "operator": "Equal", "value": "a", "effect": "NoSchedule"}
BRIEF, LONG = (ANY_GPU | {"effect": "NoExecute", "tolerationSeconds": seconds} for seconds in (10, 20))


@pytest.mark.parametrize(
    ("of_pod", "of_class", "merged"),
    [
        ([ONE_GPU], [ANY_GPU], [ANY_GPU]),
        ([ANY_GPU], [ONE_GPU, ANY_GPU], [ANY_GPU]),
        ([LONG, ONE_GPU], [BRIEF], [LONG, ONE_GPU]),
        ([ANY_GPU, BRIEF], [{"operator": "Exists"}], [{"operator": "Exists"}]),
        ([ONE_GPU], [ONE_GPU | {"value": "b"}], [ONE_GPU, ONE_GPU | {"value": "b"}]),
    ],
)
async def test_a_runtime_class_drops_the_tolerations_that_others_cover(of_pod, of_class, merged):
    cluster = Cluster(runtimeclasses__node__k8s__io=[named("gpu") | {"scheduling": {"tolerations": of_class}}])
    pod = await cluster.admit(BY_NAME["RuntimeClass"], "v1 pods", team_pod(runtimeClassName="gpu", tolerations=of_pod))
    assert pod["spec"]["tolerations"] == merged
