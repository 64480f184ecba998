"""The pod lifecycle on a node, shared by real and simulated nodes.

state_machine       a state machine without I/O that starts, restarts and terminates containers
running_containers  hooks, probes, resizes and graceful termination of running containers
pod_size            desired and allocated resources
container_tracker   the state of one container
probing             probe scheduling and thresholds
actions             the actions and events that the state machine returns
pod_report          builds the pod's status from the state machine
status_writer       writes that status to the API server
container_fields    the fields that list the containers of a pod, and the volumes that containers use
container_checks    checks of the image name, pull secrets and runAsNonRoot before a container starts
container_settings  the security context and the limits of a container
environment         the environment variables of a container
variable_references the expansion of `$(NAME)`, and its limit
pod_fields          the downward API
volume_files        the contents of ConfigMap, Secret, downward API and projected volumes; PVC lookup
pod_certificates    requests and renews the certificates of projected volumes
atomic_writer       writes those contents to a directory atomically
hosts               the host name, the /etc/hosts and the /etc/resolv.conf of a pod

Upstream: pkg/kubelet and pkg/kubelet/kuberuntime.
"""

from apiserver.nodes.pods.actions import ActionFailure, PodAction, PodEvent
from apiserver.nodes.pods.atomic_writer import write_files
from apiserver.nodes.pods.container_checks import (
    check_pull_secrets,
    check_user,
    validate_image_name,
)
from apiserver.nodes.pods.container_fields import SPEC_FIELDS, list_used_volumes
from apiserver.nodes.pods.container_settings import limits_of, security_of
from apiserver.nodes.pods.container_tracker import IMAGE, RESOURCES
from apiserver.nodes.pods.environment import Find, build_environment, expand_sub_path
from apiserver.nodes.pods.hosts import (
    ClusterDns,
    dns_config,
    find_hostname_problem,
    format_resolver,
    host_network_hosts_file,
    hostname_of,
    hosts_file,
    kernel_hostname_of,
    sandbox_hostname_of,
)
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_value
from apiserver.nodes.pods.pod_report import HostInfo, build_status
from apiserver.nodes.pods.probing import PROBE_ERROR, PROBE_FIELDS, PROBE_WARNING, describe_timeout, find_port, hook_of
from apiserver.nodes.pods.running_containers import MIN_GRACE_S
from apiserver.nodes.pods.state_machine import CANCELLABLE, PodStateMachine, is_finished_early
from apiserver.nodes.pods.status_writer import StatusWriter
from apiserver.nodes.pods.variable_references import (
    CONFIG_ERROR,
    MAX_EXPANSION,
    SizeLimit,
    expand,
    expand_words,
    max_expansion_of,
    variables_for_probes,
)
from apiserver.nodes.pods.volume_files import (
    FILE_KINDS,
    CertificateSources,
    File,
    Files,
    Sources,
    VolumeError,
    build_files,
    check_distinct_claims,
    check_git_repo,
    find_bound_volume,
    mount_failure,
)
