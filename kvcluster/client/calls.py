"""Client methods for all unary etcd RPCs, independent of the transport.

RemoteClient sends over gRPC. EmbeddedClient calls the method table of an in-process member, and overrides the most
frequent methods with faster ones. codec.py builds the requests and decodes the responses.

Upstream: client/v3/kv.go and lease.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Unpack

from kvcluster import pb
from kvcluster.client import codec
from kvcluster.client.admin import AuthCalls, MaintenanceCalls, MemberCalls
from kvcluster.client.interface import (
    KV,
    Compare,
    DeleteResult,
    GetResult,
    Lease,
    LeaseInfo,
    MemberInfo,
    Op,
    PutIfResult,
    PutResult,
    RangeOptions,
    RangeResult,
    Status,
    TxnResult,
)
from kvcluster.errors import LeaseNotFoundError
from kvcluster.support.configuration.argument_types import checked


class UnaryCalls(AuthCalls, MaintenanceCalls, MemberCalls, KV, Lease):
    """Implements interface.KV, interface.Lease, status, members and all of admin.py. A subclass provides the transport."""

    # -- KV ---------------------------------------------------------------------------------------------------------

    @checked
    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> GetResult:
        result = await self.range(key, revision=revision, serializable=serializable)
        return GetResult(result.kvs[0] if result.kvs else None, result.revision)

    async def range(self, key: bytes, range_end: bytes = b"", **options: Unpack[RangeOptions]) -> RangeResult:
        response = await self._read("KV/Range", pb.RangeResponse, codec.build_range(key, range_end, options))
        return codec.decode_range(response, response.header.revision)

    @checked
    async def put(self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False) -> PutResult:
        request = pb.PutRequest(key=key, value=value, lease=lease, prev_kv=prev_kv)
        response = pb.PutResponse.FromString(await self._send("KV/Put", request))
        return codec.decode_put(response, response.header.revision)

    async def delete(self, key: bytes, range_end: bytes = b"", *, prev_kv: bool = False) -> DeleteResult:
        request = pb.DeleteRangeRequest(key=key, range_end=range_end, prev_kv=prev_kv)
        response = pb.DeleteRangeResponse.FromString(await self._send("KV/DeleteRange", request))
        return codec.decode_delete(response, response.header.revision)

    async def _txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        return pb.TxnResponse.FromString(await self._send("KV/Txn", request))

    async def txn(
        self, compare: Sequence[Compare] = (), success: Sequence[Op] = (), failure: Sequence[Op] = ()
    ) -> TxnResult:
        response = await self._txn(codec.build_txn(compare, success, failure))
        return codec.decode_txn(response, response.header.revision)

    @checked
    async def put_if(self, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0) -> PutIfResult:
        response = await self._txn(codec.build_put_if(key, value, mod_revision, lease))
        return codec.decode_put_if(response, response.header.revision)

    async def delete_if(self, key: bytes, *, mod_revision: int) -> PutIfResult:
        response = await self._txn(codec.build_delete_if(key, mod_revision))
        return codec.decode_put_if(response, response.header.revision)

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        await self._send("KV/Compact", pb.CompactionRequest(revision=revision, physical=physical))

    # -- Lease ------------------------------------------------------------------------------------------------------

    async def grant(self, ttl_s: int, *, id: int = 0) -> LeaseInfo:
        response = pb.LeaseGrantResponse.FromString(
            await self._send("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl_s, ID=id))
        )
        return LeaseInfo(response.ID, response.TTL, response.TTL)

    async def revoke(self, id: int) -> None:
        await self._send("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=id))

    @checked
    async def keep_alive_once(self, id: int) -> LeaseInfo:
        # A stream with one request and one response has the same bytes as a unary call. Renewal is idempotent.
        response = await self._read("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, pb.LeaseKeepAliveRequest(ID=id))
        if response.TTL <= 0:
            raise LeaseNotFoundError
        return LeaseInfo(response.ID, response.TTL, response.TTL)

    async def time_to_live(self, id: int, *, keys: bool = False) -> LeaseInfo:
        request = pb.LeaseTimeToLiveRequest(ID=id, keys=keys)
        return codec.decode_lease_ttl(await self._read("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveResponse, request))

    async def leases(self) -> list[int]:
        return [lease.ID for lease in (await self._read("Lease/LeaseLeases", pb.LeaseLeasesResponse)).leases]

    # -- the cluster ------------------------------------------------------------------------------------------------

    async def status(self) -> Status:
        """Returns the status of the member at the current endpoint."""
        return codec.decode_status(await self._read("Maintenance/Status", pb.StatusResponse))

    async def members(self) -> list[MemberInfo]:
        """Returns the member list of the member at the current endpoint. It needs no quorum."""
        return codec.decode_members((await self._read("Cluster/MemberList", pb.MemberListResponse)).members)
