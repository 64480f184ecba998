"""The indexes of the volume controllers give the results of a plain scan, while objects change at random."""

from __future__ import annotations

from random import Random
from unittest.mock import AsyncMock, Mock

from apiserver.client import is_finished, key_of
from apiserver.controllers import ControllerManager
from apiserver.controllers.volume.attach_detach import MANAGED
from apiserver.controllers.volume.binder import _best_volume
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.semantics.volumes import claims_of, is_prebound_to
from tests.helpers import builders

STEPS = 200


def build_controller(world, name):
    return ControllerManager(world.client, world.clock, [name]).controllers[name]


def change(informer, obj, random):
    """Stores the object in the informer's cache, or sometimes removes it."""
    informer.store.set(key_of(obj), obj)
    if random.random() < 0.2:
        informer.store.remove(key_of(obj))


def generate_pod(random):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": random.choice("ab")}}]
    status = {"phase": random.choice(["Pending", "Running", "Succeeded", "Failed"])}
    return builders.pod(random.choice("pqr"), nodeName=random.choice(["", "n", "gone"]), volumes=volumes, status=status)


def scan_unfinished(pods):
    return [pod for pod in pods.store.objects() if "default/a" in claims_of(pod) and not is_finished(pod)]


async def test_a_pvc_is_unused_if_all_its_pods_have_finished(world):
    controller, random = build_controller(world, "persistentvolumeclaim-protection-controller"), Random(1)
    for _ in range(STEPS):
        change(controller._pods, generate_pod(random), random)
        with using_features(find_features(DEFAULT_VERSION, {})):
            condition = controller._changed_condition(builders.pvc("a", status={"phase": "Bound"}))
        assert condition["status"] == str(not scan_unfinished(controller._pods))


async def test_the_users_and_attachments_of_a_volume(world):
    controller, random = build_controller(world, "persistentvolume-attach-detach-controller"), Random(1)
    controller._nodes.replace([builders.node("n", metadata={"annotations": {MANAGED: "true"}})], "1")
    volume = builders.pv("v", claimRef={"namespace": "default", "name": "a"})
    sources = [{"persistentVolumeName": "v"}, {"persistentVolumeName": "w"}, {"inlineVolumeSpec": {}}]
    for _ in range(STEPS):
        change(controller._pods, generate_pod(random), random)
        users = [pod for pod in scan_unfinished(controller._pods) if pod["spec"]["nodeName"] == "n"]
        assert sorted(map(key_of, controller._pods_using(volume).get("n", []))) == sorted(map(key_of, users))

        node = random.choice("nm")
        attachment = {"metadata": {"name": node}, "spec": {"nodeName": node, "source": random.choice(sources)}}
        change(controller._attachments, attachment, random)
        attached = [each for each in controller._attachments.store.objects() if each["spec"]["source"] == sources[0]]
        assert controller._attachments_of("v") == {each["spec"]["nodeName"]: each for each in attached}


async def test_a_pvc_gets_the_best_of_all_pvs(world):
    binder, random = build_controller(world, "persistentvolume-binder-controller"), Random(1)
    binder._classes.replace([{"metadata": {"name": "late"}, "volumeBindingMode": "WaitForFirstConsumer"}], "1")
    binder._bind, binder._recorder = AsyncMock(), Mock()
    classes = ["", "fast", "late"]
    for _ in range(STEPS):
        volume = builders.pv(random.choice("uvwx"), f"{random.randint(1, 4)}Gi", status={"phase": "Available"})
        volume["spec"]["storageClassName"] = random.choice(classes)
        if random.random() < 0.5:
            uid = random.choice(["", "1", "2"])
            volume["spec"]["claimRef"] = {"namespace": "default", "name": random.choice("ab"), "uid": uid}
        change(binder._volumes, volume, random)
        claim = builders.pvc("a", "2Gi", metadata={"uid": "1"}, storageClassName=random.choice(classes))
        volumes = binder._volumes.store.objects()
        if claim["spec"]["storageClassName"] == "late":
            volumes = [each for each in volumes if is_prebound_to(each, claim)]

        binder._bind.reset_mock()
        await binder._find_volume(claim)
        bound = binder._bind.call_args.args[1] if binder._bind.called else None
        assert bound == _best_volume(volumes, claim)
