"""What to write instead of the names that new users guess for `etcd`."""

from __future__ import annotations

_CLIENT = "connect a client to `url`, such as `kvcluster.client.sync.connect(etcd.url)`, which takes bytes"
GUESSES = {
    "client": f"{_CLIENT}; `aio.client()` returns an asyncio client",
    "watch": f'{_CLIENT}; `next(client.watch(b"key")).events[0].kv` is then the next version of that key',
    "lease grant": f'{_CLIENT}; then write `client.put(b"key", b"value", lease=client.grant(5).id)`',
    "lock txn transaction range": f"the cluster has only put, get, keys and delete; {_CLIENT}",
    "endpoint endpoints address": "`url` is the address of one member, and `urls` has those of all",
    "members": "`status()` lists the members, and `member(0)` returns a handle",
    "kill pause resume restart": 'that is a method of a member, such as `member("leader")` or `member(0)`',
    "save backup": "`snapshot()` returns a state for `restore`; `kvcluster snapshot save --endpoints URL FILE` writes a file",
    "set write": "use `put`",
    "get_prefix list": "`keys(prefix)` lists the keys with a prefix",
    "time clock sleep": "`now_s()` returns the time, and `advance` moves it",
}
