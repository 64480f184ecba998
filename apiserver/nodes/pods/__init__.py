"""The life of a pod on its node: what real and simulated nodes do alike.

pod_machine         decides what happens next: a state machine without I/O. It starts containers, restarts them, and ends the pod
running_containers  its part for containers that run: hooks, probes, resizes, stopping; pod_size: their resources
container_life      the state of one container; probing: its probes
actions             the actions and events that the state machine returns
pod_report          builds the status of the pod from the state machine; status_writer: writes it to the API
container_checks    what a node checks before it starts a container: its image's name and its user
environment         the variables of a container; pod_fields: values of fields of its own pod
volume_files        what volumes consist of: files that come from ConfigMaps, Secrets and fields of the pod; volumes of claims
"""

from apiserver.nodes.pods.actions import Action, Failure
from apiserver.nodes.pods.container_checks import check_user, reject_image
from apiserver.nodes.pods.container_life import IMAGE, POD, RESOURCES
from apiserver.nodes.pods.environment import CONFIG_ERROR, Find, build_environment, expand, expand_sub_path
from apiserver.nodes.pods.pod_fields import PodFacts
from apiserver.nodes.pods.pod_machine import CANCELLABLE, PodMachine
from apiserver.nodes.pods.pod_report import Host, build_status
from apiserver.nodes.pods.probing import NOT_DONE, find_port
from apiserver.nodes.pods.running_containers import MIN_GRACE_S
from apiserver.nodes.pods.status_writer import StatusWriter
from apiserver.nodes.pods.volume_files import (
    FILE_KINDS,
    File,
    Files,
    Sources,
    VolumeError,
    build_files,
    find_claimed,
    mount_failure,
)
