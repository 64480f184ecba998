"""Stores objects in etcd, and keeps them in memory to answer reads and watches.

object_store     reads and writes the objects of one resource in the store, without a cache
store_watch      one watch of the store for all resources
watch_cache      the objects of one resource and their recent changes, in memory
watches          the watches of clients, and the lines that they receive
stored           one stored object: its bytes and its revision
pages            pages of lists, the parts in which long ones are encoded, and continue tokens
interning        keeps equal parts of decoded objects only once in memory
compaction       removes the old history of the store
"""

from apiserver.server.storage.compaction import compact_regularly
from apiserver.server.storage.interning import forget_parts
from apiserver.server.storage.object_store import (
    UNCERTAIN_ERRORS,
    ObjectStore,
    Replacement,
    put_if_unchanged,
    read_with_retries,
)
from apiserver.server.storage.pages import (
    MAX_SHARED_BYTES,
    Page,
    Position,
    SharedParts,
    decode_continue,
    end_of_part,
    size_of,
    size_of_page,
)
from apiserver.server.storage.store_watch import StoreWatch
from apiserver.server.storage.stored import MAX_REVISION, Stored, encode_value, parse_revision
from apiserver.server.storage.watch_cache import NEWEST, PageRequest, WatchCache
from apiserver.server.storage.watches import (
    ADDED,
    BOOKMARK,
    DELETED,
    MODIFIED,
    JsonRender,
    Lines,
    Render,
    SharedRender,
    Subscriber,
    Trigger,
    WatchLimits,
    join_lines,
)
