"""Generates a history: a workload with random fields, perhaps a PDB, a Service, a quota and PVs, and random steps.

A step is a list of a verb and its arguments; `History.play` in player.py has their meanings. The next step depends on the state
that the original has reached. Comments that begin with "Random in the original" say which steps are never generated, and why.
"""

from __future__ import annotations

from typing import Any

from apiserver.client import Object, is_deleting, is_finished
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.histories.states import (
    LABELS,
    Observation,
    image_of,
    name_of,
    reported_state,
    short_name,
)

Step = list[Any]
WeightedSteps = list[tuple[float, Step]]

STEPS = 24
WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "Job")
_IMAGES = ("v1", "v2", "v3", "v4")
_HOUR_S = 3600
"""Longer than any history, so a grace period or minReadySeconds never ends by itself."""
_SURGE_OR_UNAVAILABLE = [(0, 1), (0, 2), (0, "50%"), (1, 0), (2, 0), ("30%", 0)]
_ONLY_FOR_DEPLOYMENTS = [(1, 1), ("50%", "50%"), (3, 2), (0, "10%")]
_SERVER_STATES = {"ready": 1, "available": 1, "unready": 2, "failed": 0.5, "succeeded": 0.2}
_JOB_STATES = {"available": 1, "failed": 2, "failed42": 2, "succeeded": 3}
_ON_FAILURE_STATES = {"available": 1, "restarted": 5, "failed": 0.5, "succeeded": 2}


class Generator:
    """The random choices of one history.

    Attributes:
        kind: The kind of the workload.
        setup: The spec of each object by its kind. "PersistentVolume" has a list: the arguments of an "add-volume" for each.
    """

    def __init__(self, seed: int) -> None:
        self._random = Choices(seed)
        self.kind = WORKLOADS[seed % len(WORKLOADS)]
        self.setup = self._choose_setup()

    def _fields(self, **values: list[Any]) -> Object:
        """Chooses one value for each field. None omits the field."""
        chosen = {name: self._random.choice(each) for name, each in values.items()}
        return {name: value for name, value in chosen.items() if value is not None}

    # The setup --------------------------------------------------------------------------------------------------------

    def _choose_setup(self) -> dict[str, Any]:
        pod = {
            "containers": [{"name": "c", "image": _IMAGES[0]}],
            "terminationGracePeriodSeconds": self._random.choice([0, _HOUR_S]),
            "automountServiceAccountToken": False,
            "schedulerName": "nobody",
        }
        spec: Object = {"template": {"metadata": {"labels": LABELS}, "spec": pod}}
        if self.kind == "Job":
            pod["restartPolicy"] = self._random.weighted({"Never": 2, "OnFailure": 1})
            pod["terminationGracePeriodSeconds"] = _HOUR_S
            spec |= self._job_fields(may_have_policies=pod["restartPolicy"] == "Never")
        else:
            spec["selector"] = {"matchLabels": LABELS}
            spec |= self._strategy()
            spec |= self._fields(minReadySeconds=[None, None, _HOUR_S], revisionHistoryLimit=[None, 0, 1, 2])
        if self.kind == "Deployment":
            spec["progressDeadlineSeconds"] = 2 * _HOUR_S
            spec |= self._fields(replicas=[None, 2, 3, 4, 6], paused=[None] * 9 + [True])
        if self.kind == "StatefulSet":
            spec |= self._stateful_set_fields()

        setup: dict[str, Any] = {self.kind: spec}
        if self._random.chance(0.5):
            budget = {"selector": {"matchLabels": LABELS}}
            if limit := self._random.weighted({"": 1, "minAvailable": 3, "maxUnavailable": 3}):
                budget[limit] = self._random.choice([1, 2, "50%"])
            setup["PodDisruptionBudget"] = budget | self._fields(unhealthyPodEvictionPolicy=[None, None, "AlwaysAllow"])
        if self._random.chance(0.33):
            service = self._fields(clusterIP=[None, "None"], publishNotReadyAddresses=[None, True])
            setup["Service"] = {"selector": LABELS, "ports": [{"port": 80}], **service}

        # Random in the original: which of the pods or PVCs that it creates at once get the last of a quota, or the best PV.
        is_parallel = spec.get("podManagementPolicy") == "Parallel"
        pods_differ = self.kind == "DaemonSet" or is_parallel or "completionMode" in spec
        if not pods_differ and self._random.chance(0.3):
            setup["ResourceQuota"] = {"hard": {"pods": self._random.randint(1, 5)}}
        if "volumeClaimTemplates" in spec and not is_parallel:
            setup["PersistentVolume"] = [self._volume(number) for number in range(self._random.randint(0, 3))]
        return setup

    def _job_fields(self, may_have_policies: bool) -> Object:
        spec = self._fields(
            parallelism=[None, 2, 3, 4],
            completions=[None, 3, 5, 8],
            backoffLimit=[None, None, 0, 1, 3],
            suspend=[None, None, None, True],
        )
        if "completions" in spec and self._random.chance(0.6):
            spec["completionMode"] = "Indexed"
            if self._random.chance(0.4):
                rule = self._random.choice([{"succeededCount": 2}, {"succeededIndexes": "0,2"}])
                spec["successPolicy"] = {"rules": [rule]}
            if may_have_policies and self._random.chance(0.66):
                spec |= self._fields(backoffLimitPerIndex=[0, 1], maxFailedIndexes=[None, 1, 2])
        if may_have_policies and self._random.chance(0.33):
            actions = ["Ignore", "Ignore", "FailJob", "FailIndex" if "backoffLimitPerIndex" in spec else "Count"]
            rule = {"action": self._random.choice(actions), "onExitCodes": {"operator": "In", "values": [42]}}
            spec["podFailurePolicy"] = {"rules": [rule]}
        else:
            spec |= self._fields(podReplacementPolicy=[None, "Failed"])
        return spec

    def _stateful_set_fields(self) -> Object:
        spec = self._fields(
            serviceName=["w"],
            replicas=[None, 2, 3, 3],
            podManagementPolicy=[None, "Parallel"],
            ordinals=[None] * 4 + [{"start": 1}],
        )
        if self._random.chance(0.7):
            resources = {"requests": {"storage": "1Gi"}}
            claim = {"storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": resources}
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "d"}, "spec": claim}]
        retention = self._fields(whenScaled=[None, "Delete"], whenDeleted=[None, "Delete"])
        return spec | {"persistentVolumeClaimRetentionPolicy": retention}

    def _strategy(self) -> Object:
        """Returns a merge patch that sets the update strategy: the default, or one with or without its parameters."""
        if self.kind == "StatefulSet":
            parameters = self._fields(partition=[None, 0, 1, 2])
        else:
            pairs = _SURGE_OR_UNAVAILABLE + (_ONLY_FOR_DEPLOYMENTS if self.kind == "Deployment" else [])
            surge, unavailable = self._random.choice(pairs)
            parameters = {"maxSurge": surge, "maxUnavailable": unavailable}
        field, other_type = ("strategy", "Recreate") if self.kind == "Deployment" else ("updateStrategy", "OnDelete")
        strategies = [
            None,
            {"type": other_type, "rollingUpdate": None},
            {"type": "RollingUpdate", "rollingUpdate": None},
            {"type": "RollingUpdate", "rollingUpdate": parameters},
        ]
        return {field: self._random.choices(strategies, [1, 1, 1, 3])[0]}

    def _volume(self, number: int) -> list[Any]:
        """Returns the name, size, reclaim policy and source of a PV. It may be too small for the PVCs."""
        # Random in the original: which of two PVs of one size is bound. So the number is a part of the size.
        size_mi = self._random.choice([500, 1024, 1024, 2048, 4096]) + number
        policy = self._random.choice(["Retain", "Delete"])
        return [f"pv{number}", f"{size_mi}Mi", policy, self._random.choice(["hostPath", "hostPath", "nfs", "csi"])]

    # The steps --------------------------------------------------------------------------------------------------------

    def next_step(self, number: int, seen: Observation) -> Step:
        if number == 0:
            return ["create"]
        steps: WeightedSteps = [(0.01, ["progress"])]
        if any(is_deleting(pod) or reported_state(pod) in ("pending", "ready") for pod in seen.pods.values()):
            if self.kind == "Job":
                steps.append((2, ["progress"]))
            else:  # most histories should begin with a healthy workload
                steps.append((40 if number < 3 else 9, ["progress"]))
        if seen.pods:
            steps += self._pod_steps(seen)
        if seen.workload is None:
            steps.append((8, ["create"]))
        elif not is_deleting(seen.workload):
            steps += self._workload_steps(seen.workload["spec"], seen)
            if number > STEPS // 2:
                steps.append((0.5, ["remove", self._random.choice(["Background", "Foreground", "Orphan"])]))
        if "ResourceQuota" in self.setup:
            steps.append((2, ["quota", self._random.randint(0, 8)]))
        if "PersistentVolume" in self.setup:
            steps += self._volume_steps(number, seen)
        return self._random.choices([step for _, step in steps], [weight for weight, _ in steps])[0]

    def _pod_steps(self, seen: Observation) -> WeightedSteps:
        description = self._random.choice(sorted(seen.pods))
        pod = seen.pods[description]
        steps: WeightedSteps = []
        if not is_finished(pod):
            states = {"Always": _SERVER_STATES, "Never": _JOB_STATES, "OnFailure": _ON_FAILURE_STATES}
            for state, weight in states[pod["spec"]["restartPolicy"]].items():
                steps.append((weight, ["kubelet", description, state]))
        if not is_deleting(pod):
            steps += [(1.5, ["delete", description]), (0.5, ["relabel", description])]
            # Random in the original: whether a PDB notices that an evicted pod is gone, if a successor takes its name at once.
            vanishes_at_once = is_finished(pod) or not pod["spec"]["terminationGracePeriodSeconds"]
            if "PodDisruptionBudget" in self.setup and not (self.kind == "StatefulSet" and vanishes_at_once):
                steps.append((2, ["evict", description]))
        return steps

    def _workload_steps(self, spec: Object, seen: Observation) -> WeightedSteps:
        if self.kind == "Job":
            return [
                (4 if spec["suspend"] else 1, ["patch", {"suspend": not spec["suspend"]}]),
                (1.5, ["patch", {"parallelism": self._random.randint(0, 4)}]),
            ]

        image = image_of(spec["template"])
        new_image = self._random.choice([each for each in _IMAGES if each != image])
        rollout = (4, ["patch", {"template": {"spec": {"containers": [{"name": "c", "image": new_image}]}}}])
        steps: WeightedSteps = [
            (0.7, ["patch", self._strategy()]),
            (0.2, ["patch", self._fields(minReadySeconds=[0, _HOUR_S])]),
        ]
        if self.kind == "Deployment":
            is_paused = spec.get("paused", False)
            steps.append(rollout)
            steps.append((2.5 if is_paused else 1, ["patch", {"paused": not is_paused}]))
            steps.append((3, ["patch", self._fields(replicas=[0, 0, 1, 2, 3, 4, 5, 7])]))
        elif self.kind == "StatefulSet":
            steps.append(rollout)
            steps.append((2, ["patch", {"replicas": self._random.randint(0, 4)}]))
            steps.append((0.2, ["patch", {"ordinals": {"start": self._random.randint(0, 2)}}]))
        else:
            # Random in the original: the order in which a DaemonSet visits nodes. It would show if the old pods were of two
            # sorts: of two images, or available on a tainted node, where they get no successor, and on another one.
            sorts_of_old_pods = {
                (image_of(pod), "available" in description and "NoSchedule" in description)
                for description, pod in seen.pods.items()
                if image_of(pod) != new_image
            }
            if len(sorts_of_old_pods) <= 1:
                steps.append(rollout)
            states = ["plain", "plain", "unselected"]
            if all(image_of(pod) == image for pod in seen.pods.values()):
                states.append("NoSchedule")
            steps.append((1.5, ["node", self._random.choice(sorted(seen.nodes)), self._random.choice(states)]))
        return steps

    def _volume_steps(self, number: int, seen: Observation) -> WeightedSteps:
        claims, volumes = seen.objects["PersistentVolumeClaim"], seen.objects["PersistentVolume"]
        # Random in the original: which of several pending PVCs gets a PV that becomes available.
        may_offer_volume = sum(claim["status"]["phase"] == "Pending" for claim in claims) <= 1
        steps: WeightedSteps = []
        if may_offer_volume:
            steps.append((2, ["add-volume", *self._volume(len(self.setup["PersistentVolume"]) + number)]))
        if claims:
            steps.append((2.5, ["delete-claim", name_of(self._random.choice(claims))]))
        if volumes:
            volume = self._random.choice(volumes)
            name = short_name(name_of(volume))
            policy = {"persistentVolumeReclaimPolicy": self._random.choice(["Retain", "Delete"])}
            steps += [(0.7, ["delete-volume", name]), (1, ["patch-volume", name, policy])]
            if may_offer_volume and volume["status"]["phase"] in ("Released", "Failed"):
                steps.append((4, ["patch-volume", name, {"claimRef": None}]))
        return steps
