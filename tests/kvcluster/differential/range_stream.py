"""Compares RangeStream with etcd 3.7 on generated requests: the status, and every field of every chunk.

    ETCD=/path/to/etcd python -m tests.kvcluster.differential.range_stream [--seeds N] [--record]

The etcd that the tests install has no RangeStream. So they use range_stream.jsonl, which `--record` writes: the responses of
etcd 3.7.1 for the first seed.

The generator leaves out the requests that differ on purpose (docs/limits-etcd.md): a `sort_target` without a `sort_order`,
and a negative `limit` in a range of more than one chunk.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import zlib
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any

from benchmarks.servers import Opener, etcd_name, etcd_server, kvcluster_server
from kvcluster import pb
from kvcluster.wire import Outcome
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.sides import Connection, connect

RECORDED = Path(__file__).with_suffix(".jsonl")
RECORDED_SEED = 1
ROUNDS = 6
REQUESTS_PER_ROUND = 50
KEYS = 400
LARGE_KEYS = range(100, 160)
"""Keys with values so large that the chunks stop growing, and then shrink."""
LEASE = 7
LIMITS = (1, 9, 10, 11, 29, 30, 31, 70, 150, KEYS, 2**63 - 1)
"""The first chunks end after 10, 30, 70 and 150 keys."""
FILTERS = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")


def _key(number: int) -> bytes:
    return b"k%03d" % number


def generate_request(random: Random, revision: int, compacted: int) -> dict[str, Any]:
    """Returns the fields of a RangeRequest, for a store with this current and this compacted revision."""
    first = random.randrange(KEYS)
    fields: dict[str, Any] = {
        "key": random.choices([_key(first), b"\0", b""], [20, 5, 1])[0],
        "range_end": random.choices([b"\0", _key(first + random.randrange(80)), b"", b"a"], [8, 8, 2, 1])[0],
    }
    if random.random() < 0.5:
        fields["limit"] = random.choice(LIMITS)
    if random.random() < 0.05:
        fields.update(key=_key(first), range_end=_key(first + 10), limit=-1)
    if random.random() < 0.2:
        fields["revision"] = random.choice([-1, 1, compacted - 1, compacted, revision, revision + 1])
    elif random.random() < 0.4:
        fields["revision"] = random.randint(compacted, revision)
    for flag in ("keys_only", "count_only", "serializable"):
        if random.random() < 0.2:
            fields[flag] = True
    if random.random() < 0.2:
        # The highest number of each enum is invalid.
        fields["sort_order"] = random.choice([1, 1, 1, 2, 3])
        fields["sort_target"] = random.choice([0, 0, 0, 0, 1, 2, 3, 4, 5])
    if random.random() < 0.1:
        fields[random.choice(FILTERS)] = random.choice([-1, 1, revision])
    return fields


async def _call(connection: Connection, method: str, request: Any) -> bytes:
    outcome = await connection.call(f"/etcdserverpb.{method}", request.SerializeToString())
    assert outcome.ok, outcome
    return outcome.payload


async def _change_keys(connection: Connection, random: Random) -> int:
    """Deletes a few keys, and puts a third of all. Returns the new revision."""
    first = random.randrange(KEYS)
    await _call(connection, "KV/DeleteRange", pb.DeleteRangeRequest(key=_key(first), range_end=_key(first + 20)))
    for number in random.sample(range(KEYS), KEYS // 3):
        value = random.randbytes(random.randrange(200_000 if number in LARGE_KEYS else 20))
        request = pb.PutRequest(key=_key(number), value=value, lease=random.choice([0, LEASE]))
        response = pb.PutResponse.FromString(await _call(connection, "KV/Put", request))
    return response.header.revision


def _describe_chunk(payload: bytes) -> str:
    chunk = pb.RangeStreamResponse.FromString(payload).range_response
    checksum = zlib.crc32(pb.RangeResponse(kvs=chunk.kvs).SerializeToString())
    words = [f"kvs={len(chunk.kvs)}:{checksum:x}"]
    if chunk.HasField("header"):
        # The IDs and the term differ between servers, so only their presence is compared.
        words.append(f"header_fields={len(chunk.header.ListFields())} revision={chunk.header.revision}")
    if chunk.count:
        words.append(f"count={chunk.count}")
    if chunk.more:
        words.append("more")
    return " ".join(words)


async def _stream(connection: Connection, fields: dict[str, Any]) -> dict[str, Any]:
    payloads: list[bytes] = []
    ended: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    stream = connection.stream("/etcdserverpb.KV/RangeStream", payloads.append, ended.set_result)
    stream.send(pb.RangeRequest(**fields).SerializeToString())
    stream.half_close()
    outcome = await asyncio.wait_for(ended, WAIT_S)
    chunks = [_describe_chunk(payload) for payload in payloads]
    return {"request": repr(fields), "status": [outcome.code, outcome.details], "chunks": chunks}


async def play(port: int, seed: int) -> list[str]:
    """Sends the writes and the requests of a seed to an empty store. Returns a line of JSON for each RangeStream."""
    random = Random(seed)
    lines = []
    compacted = 0
    with closing(await connect(port)) as connection:
        await _call(connection, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=3600))
        for number in range(ROUNDS):
            revision = await _change_keys(connection, random)
            if number % 2:
                compacted = random.randint(compacted + 1, revision)
                await _call(connection, "KV/Compact", pb.CompactionRequest(revision=compacted))
            for _ in range(REQUESTS_PER_ROUND):
                lines.append(json.dumps(await _stream(connection, generate_request(random, revision, compacted))))
    return lines


def _play_on(opener: Opener, seed: int) -> list[str]:
    with opener() as server:
        return asyncio.run(play(int(server.endpoint.rpartition(":")[2]), seed))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--record", action="store_true", help=f"write {RECORDED.name}")
    arguments = parser.parse_args()
    requests = differences = 0
    for seed in range(RECORDED_SEED, RECORDED_SEED + arguments.seeds):
        expected = _play_on(etcd_server, seed)
        if not any(json.loads(line)["chunks"] for line in expected):
            parser.error(f"{etcd_name()} has no RangeStream: set ETCD to version 3.7 or later")
        if arguments.record and seed == RECORDED_SEED:
            RECORDED.write_text("\n".join(expected) + "\n")
        for theirs, ours in zip(expected, _play_on(kvcluster_server, seed), strict=True):
            requests += 1
            if theirs != ours:
                differences += 1
                print(f"seed {seed}\n    etcd {theirs}\n    ours {ours}")
    print(f"{requests} requests, {differences} differences from {etcd_name()}")
    return 1 if differences or not requests else 0


if __name__ == "__main__":
    sys.exit(main())
