"""The expansion of `$(NAME)` has a limit on its size, on real and simulated nodes. The tests use a small limit."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.nodes.pods import DownwardApiSource, build_environment, environment, expand_sub_path, variable_references
from apiserver.nodes.runtime import RuntimeFailure
from tests.helpers import builders

LIMIT = 2000
TEXT = {"name": "TEXT", "value": "a" * 600}
FROM_CONFIG_MAP = {"name": "TEXT", "valueFrom": {"configMapKeyRef": {"name": "texts", "key": "text"}}}
TEXTS = builders.config_map("texts", text="a" * 600)
TOO_LARGE = f"the expansion of variables exceeds the limit of {LIMIT} characters"


@pytest.fixture(autouse=True)
def small_limit(monkeypatch) -> None:
    monkeypatch.setattr(variable_references, "MAX_EXPANSION", LIMIT)
    monkeypatch.setattr(environment, "MAX_SUB_PATH_EXPANSION", LIMIT)


def copies(count: int) -> list[Object]:
    return [TEXT, *({"name": f"COPY_{number}", "value": "$(TEXT)"} for number in range(count))]


async def variables_of(*, containers: int = 1, **fields: object) -> dict[str, str]:
    async def find(resource: str, namespace: str, name: str) -> Object:
        return TEXTS

    pod = builders.pod(containers=[builders.container(f"c{number}", **fields) for number in range(containers)])
    return await build_environment(DownwardApiSource(pod, "", "", {}), pod["spec"]["containers"][0], [], find)


@pytest.mark.parametrize(
    "fields",
    [
        {"env": copies(3)},
        {"env": [{"name": "EMPTY"}, {"name": "MANY", "value": "$(EMPTY)" * 21}]},
        {"env": [FROM_CONFIG_MAP] * 4},
        {"envFrom": [{"prefix": prefix, "configMapRef": {"name": "texts"}} for prefix in "ABCD"]},
    ],
    ids=["values", "references", "valueFrom", "envFrom"],
)
async def test_the_variables_of_a_container_have_one_limit(fields):
    with pytest.raises(RuntimeFailure, match=TOO_LARGE):
        await variables_of(**fields)


async def test_the_containers_of_a_pod_share_the_limit():
    assert (await variables_of(env=copies(2)))["COPY_1"] == TEXT["value"]
    with pytest.raises(RuntimeFailure, match=f"limit of {LIMIT // 2} characters"):
        await variables_of(containers=2, env=copies(2))


async def test_a_value_without_references_does_not_count():
    assert len((await variables_of(env=[{"name": "LONG", "value": "a" * 2 * LIMIT}]))["LONG"]) == 2 * LIMIT


def test_a_sub_path_has_a_limit():
    with pytest.raises(RuntimeFailure, match=TOO_LARGE):
        expand_sub_path({"subPathExpr": "$(TEXT)/" * 3}, {"TEXT": TEXT["value"]})


def test_a_simulated_container_does_not_start_and_its_probe_fails_beyond_the_limit():
    words = ["echo", "$(TEXT)", "$(TEXT)", "$(TEXT)"]
    containers = {
        "env": {"env": copies(3)},
        "command": {"env": [TEXT], "command": words[:2], "args": words[2:]},
        "config-map": {"env": [FROM_CONFIG_MAP], "command": words},
        "probe": {"env": [TEXT], "readinessProbe": {"exec": {"command": words}}},
        "within-limit": {"env": [TEXT], "readinessProbe": {"exec": {"command": words[:3]}}},
    }
    with LocalCluster(time="manual") as kube:
        kube.create(TEXTS)
        for name, fields in containers.items():
            kube.create(builders.pod(name, containers=[builders.container(**fields)]))
        kube.settle()
        kube.advance(5)
        statuses = {name: kube.wait(f"pod/{name}", "exists")["status"]["containerStatuses"][0] for name in containers}

    for name in ("env", "command", "config-map"):
        assert statuses[name]["state"] == {"waiting": {"reason": "CreateContainerConfigError", "message": TOO_LARGE}}
    assert (statuses["probe"]["ready"], statuses["within-limit"]["ready"]) == (False, True)
