"""End-to-end tests with `kubernetes`, the official Python client."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import kubernetes
import pytest
from kubernetes.client import ApiException
from kubernetes.informer import SharedInformer

from apiserver import LocalCluster
from apiserver.config import KUBERNETES_VERSION
from tests.acceptance.clients.conftest import SHIRT, app_deployment, app_pod, shirt
from tests.helpers.builders import config_map
from tests.helpers.waiting import WAIT_S


@pytest.fixture
def api(kubeconfig) -> Iterator[kubernetes.client.ApiClient]:
    with kubernetes.config.new_client_from_config(config_file=kubeconfig) as client:
        yield client


@pytest.fixture
def core(api) -> kubernetes.client.CoreV1Api:
    return kubernetes.client.CoreV1Api(api)


def watch_until(is_done: Callable, list_objects: Callable, *arguments: object, **options: object) -> None:
    """Watches the objects of a list function until `is_done` is true for one of them."""
    events = kubernetes.watch.Watch().stream(list_objects, *arguments, timeout_seconds=WAIT_S, **options)
    assert any(is_done(event["object"]) for event in events), f"no event had the expected object within {WAIT_S} s"


@pytest.mark.integration
def test_create_list_read_and_delete_a_pod(core):
    created = core.create_namespaced_pod("default", app_pod("solo"))
    assert created.metadata.uid
    assert created.status.phase == "Pending"
    assert created.spec.service_account_name == "default"
    listed = core.list_namespaced_pod("default", label_selector="app=solo")
    assert [item.metadata.name for item in listed.items] == ["solo"]
    with pytest.raises(ApiException) as duplicate:
        core.create_namespaced_pod("default", app_pod("solo"))
    assert duplicate.value.status == 409
    core.delete_namespaced_pod("solo", "default", grace_period_seconds=0)
    with pytest.raises(ApiException) as missing:
        core.read_namespaced_pod("solo", "default")
    assert missing.value.status == 404


@pytest.mark.integration
def test_patches_replaces_and_pages(core):
    made = core.create_namespaced_config_map("default", config_map("c", a="1"))
    assert made.metadata.managed_fields[0].operation == "Update"
    merged = core.patch_namespaced_config_map("c", "default", {"data": {"b": "2"}})
    assert merged.data == {"a": "1", "b": "2"}
    patched = core.patch_namespaced_config_map("c", "default", [{"op": "remove", "path": "/data/a"}])
    assert patched.data == {"b": "2"}
    made.data = {"late": "1"}
    with pytest.raises(ApiException) as stale:
        core.replace_namespaced_config_map("c", "default", made)
    assert (stale.value.status, stale.value.reason) == (409, "Conflict")
    page = core.list_namespaced_config_map("default", limit=1)
    assert page.metadata._continue
    rest = core.list_namespaced_config_map("default", limit=10, _continue=page.metadata._continue)
    names = [item.metadata.name for item in page.items + rest.items]
    assert names == sorted(names)
    assert "c" in names
    deleted = core.delete_namespaced_config_map("c", "default")
    assert deleted["status"] == "Success"  # a dict, because the client expects the deleted object


@pytest.mark.integration
def test_apply_with_a_conflict(api):
    maps = kubernetes.dynamic.DynamicClient(api).resources.get(api_version="v1", kind="ConfigMap")
    maps.server_side_apply(config_map("s", a="1"), namespace="default", field_manager="one")
    change = {"body": config_map("s", a="2"), "namespace": "default", "field_manager": "two"}
    with pytest.raises(kubernetes.dynamic.exceptions.ConflictError) as conflict:
        maps.server_side_apply(**change)
    assert 'conflict with "one": .data.a' in conflict.value.summary()
    assert maps.server_side_apply(**change, force_conflicts=True).data.a == "2"


@pytest.mark.integration
def test_create_from_dict(api, core):
    kubernetes.utils.create_from_dict(api, app_pod("from-dict"))
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox"}]}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template": template}}
    kubernetes.utils.create_from_dict(api, job)
    batch = kubernetes.client.BatchV1Api(api)
    watch_until(lambda job: job.status.succeeded, batch.list_namespaced_job, "default")
    events = core.list_namespaced_event("default")
    assert any(event.involved_object.kind == "Job" for event in events.items)


@pytest.mark.integration
def test_a_watch_reports_a_pod_until_it_runs(core):
    watching = threading.Event()

    def watch() -> list[tuple[str, str]]:
        start = core.list_namespaced_pod("default").metadata.resource_version
        stream = kubernetes.watch.Watch().stream(
            core.list_namespaced_pod, "default", resource_version=start, timeout_seconds=WAIT_S
        )
        watching.set()
        seen = []
        for event in stream:
            seen.append((event["type"], event["object"].status.phase))
            if event["object"].status.phase == "Running":
                break
        return seen

    with ThreadPoolExecutor() as threads:
        watcher = threads.submit(watch)
        watching.wait(WAIT_S)
        core.create_namespaced_pod("default", app_pod("solo"))
        seen = watcher.result()
    assert seen[0] == ("ADDED", "Pending")
    assert seen[-1] == ("MODIFIED", "Running")


@pytest.mark.logs_errors("error in watch loop; reconnecting")
async def test_an_informer_continues_after_a_restart(server):
    added: queue.Queue[str] = queue.Queue()
    with kubernetes.client.ApiClient(kubernetes.client.Configuration(host=server.url)) as api:
        core = kubernetes.client.CoreV1Api(api)
        # `stop` waits until the current watch ends, which is after resync_period seconds.
        informer = SharedInformer(core.list_namespaced_config_map, namespace="default", resync_period=1)
        informer.add_event_handler("ADDED", lambda obj: added.put(obj.metadata.name))

        async def wait_added(name: str) -> None:
            while await asyncio.to_thread(added.get, timeout=WAIT_S) != name:
                pass

        await server.create(config_map("before"))
        informer.start()
        try:
            await wait_added("before")
            await server.create(config_map("missed"))
            await server.restart()
            await server.create(config_map("after"))
            await wait_added("after")
            keys = set(await asyncio.to_thread(informer.cache.list_keys))
            assert {"default/before", "default/missed", "default/after"} <= keys
        finally:
            await asyncio.to_thread(informer.stop)


@pytest.mark.integration
def test_scale_autoscaler_and_dynamic_client(kube, api):
    apps = kubernetes.client.AppsV1Api(api)
    created = apps.create_namespaced_deployment("default", app_deployment("d", replicas=2))
    scaled = apps.patch_namespaced_deployment_scale("d", "default", {"spec": {"replicas": 3}})
    assert scaled.spec.replicas == 3
    dynamic = kubernetes.dynamic.DynamicClient(api)
    found = dynamic.resources.get(api_version="apps/v1", kind="Deployment").get(name="d", namespace="default")
    assert found.spec.replicas == 3
    assert found.metadata.generation > created.metadata.generation
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}
    autoscaler = {"metadata": {"name": "d"}, "spec": {"scaleTargetRef": target, "minReplicas": 5, "maxReplicas": 6}}
    kubernetes.client.AutoscalingV2Api(api).create_namespaced_horizontal_pod_autoscaler("default", autoscaler)
    kube.advance(seconds=15)  # the period of the autoscaler
    watch_until(lambda deployment: deployment.spec.replicas == 5, apps.list_namespaced_deployment, "default")


@pytest.mark.integration
def test_custom_resources(api):
    extensions = kubernetes.client.ApiextensionsV1Api(api)
    extensions.create_custom_resource_definition(SHIRT)

    def is_established(crd: kubernetes.client.V1CustomResourceDefinition) -> bool:
        conditions = crd.status.conditions or []
        return any(each.type == "Established" and each.status == "True" for each in conditions)

    watch_until(is_established, extensions.list_custom_resource_definition)
    shirts = kubernetes.client.CustomObjectsApi(api)
    where = ("stable.example.com", "v1", "default", "shirts")
    made = shirts.create_namespaced_custom_object(*where, shirt("a", color="blue"))
    assert made["spec"] == {"color": "blue", "size": "M"}, "the default from the schema is missing"
    patched = shirts.patch_namespaced_custom_object(*where, "a", {"spec": {"count": 2}})
    assert patched["metadata"]["generation"] == 2
    status = shirts.patch_namespaced_custom_object_status(*where, "a", {"status": {"worn": 1}})
    assert status["status"] == {"worn": 1}
    with pytest.raises(ApiException) as invalid:
        shirts.create_namespaced_custom_object(*where, shirt("b", color="pink"))
    assert invalid.value.status == 422
    shirts.delete_namespaced_custom_object(*where, "a")
    assert shirts.list_namespaced_custom_object(*where)["items"] == []


@pytest.mark.integration
def test_logs_eviction_and_versions(api, core):
    core.create_namespaced_pod("default", app_pod("talker"))
    selector = {"field_selector": "metadata.name=talker"}
    watch_until(lambda pod: pod.status.phase == "Running", core.list_namespaced_pod, "default", **selector)
    assert core.read_namespaced_pod_log("talker", "default")
    eviction = kubernetes.client.V1Eviction(metadata={"name": "talker", "namespace": "default"})
    core.create_namespaced_pod_eviction("talker", "default", eviction)
    assert kubernetes.client.VersionApi(api).get_code().git_version.startswith(f"v{KUBERNETES_VERSION}")
    groups = {group.name for group in kubernetes.client.ApisApi(api).get_api_versions().groups}
    assert {"apps", "batch", "policy", "apiextensions.k8s.io"} <= groups


@pytest.mark.integration
def test_an_admission_policy_applies_as_soon_as_it_is_bound(api, core):
    models = kubernetes.client
    policies = models.AdmissionregistrationV1Api(api)
    metadata = models.V1ObjectMeta(name="names")
    rule = models.V1NamedRuleWithOperations(
        api_groups=[""], api_versions=["v1"], resources=["configmaps"], operations=["CREATE"]
    )
    spec = models.V1ValidatingAdmissionPolicySpec(
        match_constraints=models.V1MatchResources(resource_rules=[rule]),
        validations=[models.V1Validation(expression="!object.metadata.name.startsWith('bad')", message="a bad name")],
    )
    policies.create_validating_admission_policy(models.V1ValidatingAdmissionPolicy(metadata=metadata, spec=spec))
    binding = models.V1ValidatingAdmissionPolicyBindingSpec(policy_name="names", validation_actions=["Deny"])
    policies.create_validating_admission_policy_binding(
        models.V1ValidatingAdmissionPolicyBinding(metadata=metadata, spec=binding)
    )
    with pytest.raises(ApiException) as denied:
        core.create_namespaced_config_map("default", config_map("bad-one"))
    assert denied.value.status == 422
    message = "ValidatingAdmissionPolicy 'names' with binding 'names' denied request: a bad name"
    assert message in denied.value.body
    policies.delete_validating_admission_policy_binding("names")
    core.create_namespaced_config_map("default", config_map("bad-one"))


@pytest.mark.integration
def test_clusters_in_one_process_are_separate(core):
    with LocalCluster(nodes=0) as other:
        core.create_namespaced_config_map("default", config_map("mine"))
        assert other.get("configmap/mine") is None
