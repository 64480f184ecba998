"""The storage layer: keeps objects in etcd, and serves reads and watches from the watch cache.

object_store     reads and writes the objects of one resource in the store, without a cache
related          plans the transaction of an object with its quotas and allocations
store_watch      one watch of the store for all resources
watch_cache      the objects of one resource and their recent changes, in memory
changes          one change of an object, and its event for a selector
indexes          finds the objects and the recent changes that an equality selector may select
initial_lists    the objects at the start, from which a watch cache is built on first use
watches          dispatches events to the watches of clients
stored           one stored object: its bytes and its revision
partial_json     decodes only the parts of those bytes that a selector or an encoder needs
pagination       pages of lists, shared chunks of encoded lists, and continue tokens
interning        deduplicates equal subtrees of decoded objects
lag              a view of the watch caches at an earlier revision, for fault injection
long_work        lets waiting requests finish between the steps of a long list
quorum           detects that the store has lost its quorum
compaction       compacts the store's history
expiry           expires old revisions on a virtual clock

Upstream: apiserver/pkg/storage.
"""

from apiserver.server.storage.changes import ADDED, BOOKMARK, DELETED, MODIFIED
from apiserver.server.storage.compaction import compact_periodically
from apiserver.server.storage.expiry import RevisionExpiry
from apiserver.server.storage.indexes import BY_LABELS, BY_NAME, BY_NAMESPACE, Indexer, Term
from apiserver.server.storage.initial_lists import InitialLists, find_prefix
from apiserver.server.storage.interning import clear_interned
from apiserver.server.storage.lag import CacheLag, LaggingRead, PastCaches
from apiserver.server.storage.long_work import STEP_CHUNK_BYTES, LongWork
from apiserver.server.storage.object_store import (
    ObjectStore,
    apply_deferred,
    put_each_if_unchanged,
    put_if_unchanged,
    read_with_retries,
)
from apiserver.server.storage.pagination import (
    MAX_SHARED_BYTES,
    SLOW_WEIGHT,
    Page,
    SharedChunks,
    decode_continue,
    end_of_chunk,
    expired_list,
    page_size_bytes,
    size_of,
)
from apiserver.server.storage.partial_json import NestedField
from apiserver.server.storage.quorum import wait_for_lost_quorum, wait_for_quorum
from apiserver.server.storage.related import DEFERRED_PREFIX, Replacement
from apiserver.server.storage.store_watch import StoreWatch
from apiserver.server.storage.stored import MAX_REVISION, Stored, encode_value, escape_like_go, parse_revision
from apiserver.server.storage.watch_cache import NEWEST, PageRequest, WatchCache
from apiserver.server.storage.watches import (
    CHUNK_BYTES,
    CHUNK_EVENTS,
    EncodedLines,
    JsonRender,
    Render,
    SharedEvent,
    SharedMetadataRender,
    SharedRender,
    Subscriber,
    join_lines,
)
