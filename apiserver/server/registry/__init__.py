"""The generic registry: reads, creates, updates and deletes objects, with the same steps for every resource.

registry         the steps of create, update and delete
validation       the validation step
raw_data         the text of the data of a ControllerRevision
persistence      the storing step, with reservations and quotas
resources        the served resources, their stores and watch caches
stored_protobuf  reads objects that kube-apiserver has stored
conversion       calls the conversion webhooks of custom resources
field_versions   converts objects for the field manager
writes           the description of an update
metadata         server-managed metadata: UIDs, generated names, timestamps and managedFields
deletion         graceful deletion and finalizers
apply            server-side apply
leases           etcd leases for objects with a TTL
event_limit      deletes the oldest events if there are too many
writers          the authors of recent writes
keys             rejects a namespace or a name that cannot be part of a key in the store

Upstream: apiserver/pkg/registry/generic/registry.
"""

from apiserver.server.admission import DeleteOptions, WriteOptions
from apiserver.server.registry.apply import apply_object, check_configuration
from apiserver.server.registry.deletion import (
    UNSAFE_OPTION,
    check_delete_options,
    check_preconditions,
    delete_warnings,
    is_unsafe_delete,
    parse_delete_options,
)
from apiserver.server.registry.event_limit import enforce_limit_periodically
from apiserver.server.registry.keys import check_key
from apiserver.server.registry.metadata import (
    MAX_MANAGER_BYTES,
    build_write_context,
    check_names,
    drop_duplicate_owners,
    ensure_namespace,
    failed_precondition,
    fill_system_fields,
    has_same_metadata,
    storage_conflict,
    track_create,
    track_update,
    validate_field_manager,
    wipe_system_fields,
)
from apiserver.server.registry.persistence import Allocator, Reservation, ReservationLostError
from apiserver.server.registry.registry import Registry
from apiserver.server.registry.resources import TOUCHED_KEY, as_served
from apiserver.server.registry.stored_protobuf import convert_stored, find_unreadable
from apiserver.server.registry.writers import Writers, set_write_author
from apiserver.server.registry.writes import Projection, Write, as_change
