"""Rare scenarios: Jobs that shrink, and invalid owner references.

Their pods have a scheduling gate, so that only the scenario decides what becomes of them.
"""

from __future__ import annotations

from tests.decisions.player import Player

GATED = {"schedulingGates": [{"name": "example.com/wait"}], "containers": [{"name": "c", "image": "i"}]}
JOBS = "batch/v1/jobs"


async def _start_job(player: Player, **spec: object) -> None:
    template = {"spec": {**GATED, "restartPolicy": "Never"}}
    await player.client.create(
        JOBS, {"metadata": {"name": "work", "namespace": player.namespace}, "spec": {"template": template, **spec}}
    )
    await player.until(JOBS, "work", lambda job: job["status"].get("active") == spec["parallelism"])


async def _succeed(player: Player, selector: str = "") -> None:
    """Marks the first of these pods as succeeded."""
    pods, _ = await player.client.list_all("pods", player.namespace, label_selector=selector)
    name = min(pod["metadata"]["name"] for pod in pods)
    await player.client.patch_status("pods", name, {"status": {"phase": "Succeeded"}}, player.namespace)
    await player.until(JOBS, "work", lambda job: job["status"].get("succeeded") == 1)


async def shrunk_job(player: Player) -> None:
    """An index of a Job has succeeded, is removed, and is added again."""
    await _start_job(player, completionMode="Indexed", completions=3, parallelism=3)
    await _succeed(player, "batch.kubernetes.io/job-completion-index=2")
    for size in (2, 3):
        await player.change(JOBS, "work", completions=size, parallelism=size)
        await player.until(
            JOBS,
            "work",
            lambda job, size=size: job["status"].get("active") == size and not job["status"].get("succeeded"),
        )


async def job_after_its_first_success(player: Player) -> None:
    """A Job without `completions` gets the parallelism 0 after one of its pods has succeeded."""
    await _start_job(player, parallelism=3)
    await _succeed(player)
    await player.change(JOBS, "work", parallelism=0)


async def mistaken_owners(player: Player) -> None:
    """Three pods name their owner: one correctly, one with a wrong name, and one in a version that does not exist."""
    metadata = {"name": "owner", "namespace": player.namespace}
    owner = await player.client.create("serviceaccounts", {"metadata": metadata})
    right = {"apiVersion": "v1", "kind": "ServiceAccount", "name": "owner", "uid": owner["metadata"]["uid"]}
    mistakes = {"right": {}, "misnamed": {"name": "ownr"}, "unserved": {"apiVersion": "v1beta1"}}
    for name, mistake in mistakes.items():
        metadata = {"name": name, "namespace": player.namespace, "ownerReferences": [{**right, **mistake}]}
        await player.client.create("pods", {"metadata": metadata, "spec": GATED})
    await player.until("pods", "misnamed", lambda pod: not pod)
    await player.delete("serviceaccounts", "owner")
    await player.until("pods", "right", lambda pod: not pod)
