"""The commands of a simulated container know the Services, ConfigMaps, Secrets and the downward API of its cluster."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from math import inf
from random import Random

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.pods import container_inputs
from tests.helpers.processes import kubectl_command
from tests.helpers.simulation_failures import take_failures
from tests.helpers.waiting import WAIT_S

PASSWORD = "correct 4711 horse"
VALUES = {
    "env": [
        {"name": "MODE", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "mode"}}},
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}},
        {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "CPUS", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
        {"name": "DERIVED", "value": "$(MODE)er"},
    ],
    "envFrom": [{"prefix": "ALL_", "configMapRef": {"name": "settings"}}],
    "volumeMounts": [
        {"name": "settings", "mountPath": "/settings"},
        {"name": "settings", "mountPath": "/etc/mode", "subPath": "mode"},
        {"name": "projected", "mountPath": "/projected"},
        {"name": "scratch", "mountPath": "/projected/scratch"},
    ],
}
LABELS = {"downwardAPI": {"items": [{"path": "pod/labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}
VOLUMES = [
    {"name": "settings", "configMap": {"name": "settings", "defaultMode": 0o755}},
    {"name": "projected", "projected": {"sources": [{"secret": {"name": "login"}}, LABELS]}},
    {"name": "scratch", "emptyDir": {}},
]
SETTINGS = {"mode": "fast", "host": "absent", "run.sh": "#!/bin/sh\nexit $1\n", "env": "CODE=9\n"}


def create(kube: LocalCluster, kind: str, name: str, **fields: object) -> None:
    kube.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": {"app": name}}, **fields})


def create_service(kube: LocalCluster, name: str, app: str = "", **spec: object) -> None:
    create(kube, "Service", name, spec={"selector": {"app": app or name}, "ports": [{"port": 80}], **spec})


def create_server(kube: LocalCluster, name: str, **spec: object) -> None:
    create(kube, "Pod", name, spec={"containers": [{"name": "c", "image": "nginx"}], **spec})


def script(text: str, **fields: object) -> Object:
    return {"name": "c", "image": "busybox", "command": ["sh", "-c", text], **fields}


def run(kube: LocalCluster, name: str, text: str, *, has_values: bool = False, **spec: object) -> None:
    container = script(text, **VALUES) if has_values else script(text)
    spec = {"restartPolicy": "Never", "containers": [container], "volumes": VOLUMES if has_values else [], **spec}
    create(kube, "Pod", name, spec=spec)


def status_of(kube: LocalCluster, name: str) -> Object:
    kube.settle()
    return kube.get(f"pod/{name}")["status"]


def outcome_of(kube: LocalCluster, name: str) -> int | str:
    """Returns the exit code if it is certain, and otherwise "assumed" or "running"."""
    state = status_of(kube, name)["containerStatuses"][0]["state"]
    if "terminated" not in state:
        return "running"
    return "assumed" if "assuming that" in kube.logs(f"pod/{name}") else state["terminated"]["exitCode"]


def create_values(kube: LocalCluster) -> None:
    create(kube, "ConfigMap", "settings", data=SETTINGS)
    create(kube, "Secret", "login", stringData={"password": PASSWORD})


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as kube:
        yield kube


@pytest.fixture(scope="module")
def shop() -> Iterator[LocalCluster]:
    """A cluster with a ready server `web`, Services of every type, a ConfigMap and a Secret."""
    with LocalCluster(nodes=1, time="manual") as kube:
        create_server(kube, "web", hostname="web-0", subdomain="headless")
        ports = [
            {"name": "http", "port": 80},
            {"name": "admin", "port": 81, "targetPort": "no-such-port"},
            {"name": "dns", "port": 53, "protocol": "UDP"},
        ]
        create_service(kube, "web", ports=ports)
        create_service(kube, "empty")
        create_service(kube, "headless", "web", clusterIP="None")
        create_service(kube, "headless-empty", clusterIP="None")
        create(kube, "Service", "external", spec={"type": "ExternalName", "externalName": "example.com"})
        create_values(kube)
        kube.settle()
        yield kube


CASES = {
    "curl -fsS http://absent/healthz": 6,
    "curl empty": 7,
    "curl web": "assumed",
    "curl http://user:pw@WEB.default.svc.cluster.local./?a=b": "assumed",
    "curl https://web.default.svc": 7,
    "curl web:81": 7,
    "curl web:53": 7,
    "curl web.other.svc": 6,
    "curl web.svc.cluster.local": 6,
    "curl -k https://kubernetes.default.svc/version": "assumed",
    "curl https://kubernetes:6443": 7,
    "curl headless:8080": "assumed",
    "curl headless-empty": 6,
    "curl web-0.headless.default.svc": "assumed",
    "curl web-1.headless.default.svc": 6,
    "curl external && curl localhost && curl absent.example && curl 10.0.0.1 && curl $HOSTNAME": "assumed",
    "curl absent.default": 6,
    "curl empty.default": 7,
    "curl web.default && curl web-0.headless && curl example.com": "assumed",
    "curl -fsS --max-redirs 3 --tcp-nodelay absent": 6,
    "curl --unix-socket /run/app.sock http://absent": "assumed",
    "wget -nv --spider --no-cache absent": 1,
    "pg_isready -q -h absent -U shop": 2,
    "pg_isready -h absent -d reports": 2,
    "pg_isready -h absent -d host=example.com": "assumed",
    "pg_isready -d 'host=absent port=5432 dbname=shop'": 2,
    "pg_isready -d 'postgresql://absent/shop?sslmode=disable&connect_timeout=3'": 2,
    "pg_isready -d 'postgresql://absent/shop?host=/run/postgresql'": "assumed",
    "pg_isready -d 'host=absent hostaddr=192.0.2.1' && pg_isready -d 'host=absent,web port=80'": "assumed",
    "PGHOST=empty pg_isready": 2,
    "pg_isready -d postgres://shop@absent:5432/shop": 2,
    "pg_isready && pg_isready -h /run/postgresql && pg_isready -h web -p 80": "assumed",
    "mysqladmin ping -habsent -uroot -psecret --silent": 1,
    "mysqladmin ping --host=absent --wait=2": 1,
    "mysqladmin ping --host=absent --wait": "running",
    "mysqladmin ping -h localhost": "assumed",
    "redis-cli -h absent ping | grep PONG": 1,
    "redis-cli -u redis://absent ping": 1,
    "redis-cli -h absent -s /run/redis.sock ping && redis-cli echo -h absent": "assumed",
    "getent hosts absent": 2,
    "getent passwd absent && getent hosts empty && getent hosts $HOSTNAME": "assumed",
    "bash -c '</dev/tcp/absent/80'": 1,
    "bash -c 'exec 3<>/dev/tcp/empty/80 || exit 4'": 4,
    "bash -c 'echo >/dev/tcp/web/80'": "assumed",
    "curl --proxy web absent": "assumed",
    "http_proxy=web curl absent": "assumed",
    "curl --retry 3 --retry-connrefused -m5 empty": 7,
    "curl -s absent | grep version": 1,
    "[ $(curl -so /dev/null -w '%{http_code}' empty) != 000 ]": 1,
    "while [ $(curl -so /dev/null -w '%{http_code}' absent) -ne 200 ]; do sleep 1; done": "running",
    "bash -c 'while [[ $(curl -so /dev/null -w %{http_code} absent) != 200 ]]; do sleep 1; done'": "running",
    "wget -qO- --timeout=2 empty:80": 1,
    "wget web:80": "assumed",
    "nc -zvw1 web 8080": 1,
    "nc -z absent 80 || nc -z empty 80 || exit 5": 5,
    "nc -zU absent 53": "assumed",
    "nslookup absent.$(cat /var/run/secrets/kubernetes.io/serviceaccount/namespace).svc.cluster.local": 1,
    "nslookup empty": "assumed",
    "for i in 1 2 3; do nc -z empty 80 && exit; sleep 1; done; exit 4": 4,
    "until nc -z empty 80; do sleep 1; done": "running",
    'until redis-cli -h absent -a "$(cat /password)" ping; do sleep 1; done': "running",
    "until PGPASSWORD=$(./password) timeout 5 pg_isready -h absent; do sleep 1; done": "running",
    "while pgrep job && ! nc -z absent 80; do sleep 1; done": "assumed",
    '[ "$MODE $DERIVED $ALL_mode $CPUS $(MODE) $OTHER" = "fast faster fast 8 fast " ]': 0,
    f'[ "$PASSWORD" = "{PASSWORD}" ] && [ "$(cat /projected/password)" = "$PASSWORD" ]': 0,
    "case $IP in 10.*) exit 3;; esac": 3,
    "curl $ALL_host; exit $(($? + 0))": 6,
    '[ "$(cat /etc/mode)$(cat </settings/mode)" = fastfast ]': 0,
    "cat /settings/absent": 1,
    "test -f /settings/mode && ! test -e /settings/absent": 0,
    "cat /settings/..data/mode": "assumed",
    "cat /projected/scratch/file": "assumed",
    "cat /var/run/secrets/kubernetes.io/serviceaccount/token": "assumed",
    "grep -q slow /settings/mode": 1,
    "grep -q app= /projected/pod/labels": 0,
    "sh /settings/run.sh 7": 7,
    "/settings/run.sh 8": 8,
    ". /settings/env; exit $CODE": 9,
}


@pytest.mark.integration
def test_what_is_certain_is_not_assumed(shop: LocalCluster) -> None:
    for number, text in enumerate(CASES):
        run(shop, f"case-{number}", text, has_values=True)
    shop.settle()
    shop.advance(30)
    assert {text: outcome_of(shop, f"case-{number}") for number, text in enumerate(CASES)} == CASES


@pytest.mark.parametrize("command", ["./check 2>&1 >/dev/null", "set", "trap"])
def test_grep_does_not_take_an_unknown_output_for_an_empty_one(command: str) -> None:
    environment = shell.Environment("busybox", {}, has_other_variables=False)
    assert shell.run_command(["sh", "-c", f"{command} | grep -q word"], environment, shell.Input()).exit_code == 0


def test_a_name_is_unknown_if_the_pod_may_resolve_it_elsewhere(shop: LocalCluster) -> None:
    specs: dict[str, Object] = {
        "alias": {"hostAliases": [{"ip": "192.0.2.1", "hostnames": ["absent"]}]},
        "node-dns": {"dnsPolicy": "Default"},
        "host-network": {"hostNetwork": True},
        "search": {"dnsConfig": {"searches": ["example.com"]}},
    }
    for name, spec in specs.items():
        run(shop, name, "curl absent", **spec)
    assert {outcome_of(shop, name) for name in specs} == {"assumed"}


def test_a_wait_for_a_name_with_a_namespace_ends_with_its_service(cluster: LocalCluster) -> None:
    run(cluster, "client", "until pg_isready -h db.default -p 80; do sleep 1; done")
    cluster.advance(5)
    assert outcome_of(cluster, "client") == "running"
    create_service(cluster, "db")
    create_server(cluster, "db")
    cluster.advance(5)
    assert status_of(cluster, "client")["phase"] == "Succeeded"


@pytest.mark.parametrize(("command", "variable"), [("pg_isready", "PGHOST"), ("mysqladmin ping", "MYSQL_HOST")])
@pytest.mark.parametrize("source", ["env", "envFrom"])
def test_a_client_takes_its_host_from_the_variables_of_its_container(
    cluster: LocalCluster, command: str, variable: str, source: str
) -> None:
    create(cluster, "ConfigMap", "db", data={variable: "db"})
    variables = {"env": [{"name": variable, "value": "db"}], "envFrom": [{"configMapRef": {"name": "db"}}]}
    script = ["sh", "-c", f"until {command}; do sleep 1; done"]
    container = {"name": "main", "image": "busybox", "command": script, source: variables[source]}
    create(cluster, "Pod", "client", spec={"restartPolicy": "Never", "containers": [container]})
    cluster.advance(5)
    assert status_of(cluster, "client")["phase"] == "Running"


def test_a_namespace_does_not_hide_a_public_host_or_an_endpoint(shop: LocalCluster) -> None:
    for name in ("dev", "consul", "headless"):
        create(shop, "Namespace", name)
    run(shop, "unhidden", "curl go.dev && curl db.service.consul && curl web-0.headless")
    shop.advance(1)
    assert outcome_of(shop, "unhidden") == "assumed"


def test_no_assumption_shows_a_secret(shop: LocalCluster) -> None:
    text = (
        'mysql -p"$PASSWORD" --safe; ./login $PASSWORD; set -- $PASSWORD; $1 $(($2 + 1)) >"$3"; . /projected/password'
    )
    run(shop, "login-1", text, has_values=True)
    shop.settle()
    shop.advance(2)
    log = shop.logs("pod/login-1")
    assert "`mysql … --safe` succeeds" in log
    assert not [part for part in ("correct", "471", "horse") if part in log]


def test_a_pod_rule_overrides_a_certain_failure(shop: LocalCluster) -> None:
    shop.pods("app=ruled").finish()
    run(shop, "ruled", "curl absent")
    assert status_of(shop, "ruled")["phase"] == "Succeeded"


def test_a_stated_outcome_also_overrides_probes_and_hooks_that_need_a_service(cluster: LocalCluster) -> None:
    check = {"exec": {"command": ["nc", "-z", "db", "80"]}}
    checks = {
        "startupProbe": check,
        "readinessProbe": check,
        "livenessProbe": check,
        "lifecycle": {"postStart": check},
    }
    cluster.pods(name="ruled").keep_running()
    create(cluster, "Pod", "ruled", spec={"containers": [script("./serve", **checks)]})
    create(cluster, "Pod", "ruled-later", spec={"containers": [script("./serve", readinessProbe=check)]})
    assert not status_of(cluster, "ruled-later")["containerStatuses"][0]["ready"]
    cluster.pods(name="ruled-later").keep_running()
    cluster.advance(60)
    for name in ("ruled", "ruled-later"):
        [status] = status_of(cluster, name)["containerStatuses"]
        assert (status["ready"], status["restartCount"]) == (True, 0), name


def test_endpoints_that_are_managed_by_hand_count(cluster: LocalCluster) -> None:
    for name in ("with-endpoints", "with-slice"):
        create(cluster, "Service", name, spec={"ports": [{"port": 80}]})
    create(
        cluster, "Endpoints", "with-endpoints", subsets=[{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 81}]}]
    )
    cluster.create(
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "own", "labels": {"kubernetes.io/service-name": "with-slice"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["192.0.2.1"]}],
            "ports": [{"port": 81}],
        }
    )
    run(cluster, "client", "curl with-endpoints && curl with-slice")
    assert status_of(cluster, "client")["phase"] == "Succeeded"


@pytest.mark.parametrize(
    "command",
    ["mysql -h db", "mariadb -h db", "mongo --host db", "mongosh", "psql", "redis-cli ping", "haproxy -c", "nginx -T"],
)
def test_a_client_or_a_check_exits_in_the_image_of_its_server(command: str) -> None:
    environment = shell.Environment("mysql", {}, has_other_variables=True)
    assert shell.run_command(command.split(), environment, shell.Input()).after_s == 0
    assert shell.run_command(["mysqld"], environment, shell.Input()).after_s == inf


@pytest.mark.integration
def test_loops_end_when_the_endpoint_is_ready(cluster: LocalCluster) -> None:
    loop = "until nc -z db 80; do echo waiting; sleep 7; done; echo found"
    create_server(cluster, "init", initContainers=[script(loop, name="wait")])
    run(cluster, "busy", "while ! wget -q db; do :; done")
    run(cluster, "retries", "curl --retry 99 --retry-all-errors --retry-delay 5 db")
    hook = {"postStart": {"exec": {"command": ["sh", "-c", loop]}}}
    create(cluster, "Pod", "hook", spec={"containers": [{"name": "c", "image": "nginx", "lifecycle": hook}]})
    names = ("init", "busy", "retries", "hook")
    cluster.settle()
    cluster.advance(60)
    assert set(cluster.logs("pod/init", container="wait").splitlines()) == {"nc: bad address 'db'", "waiting"}
    create_service(cluster, "db")
    cluster.settle()
    cluster.advance(60)
    assert [status_of(cluster, name)["phase"] for name in names] == ["Pending", "Running", "Running", "Pending"]

    create_server(cluster, "db")
    cluster.settle()
    cluster.advance(8)
    assert [status_of(cluster, name)["phase"] for name in names] == ["Running", "Succeeded", "Succeeded", "Running"]
    lines = cluster.logs("pod/init", container="wait").splitlines()
    assert (lines.count("waiting"), lines[-1]) == (17, "found")  # 120 s, with 7.1 s for each iteration


def test_a_waiting_loop_costs_nothing_and_ends_even_after_an_hour(cluster: LocalCluster, monkeypatch) -> None:
    run(cluster, "client", "until nc -z db 80; do sleep 1; done; exit 3")
    cluster.settle()
    with monkeypatch.context() as patch:
        calls: list[object] = []
        patch.setattr(container_inputs, "predict_pod", lambda *arguments: calls.append(arguments))
        create_service(cluster, "other", "db")
        create_server(cluster, "db")
        cluster.advance(hours=1)
        assert (calls, outcome_of(cluster, "client")) == ([], "running")
    create_service(cluster, "db")
    cluster.settle()
    cluster.advance(2)
    assert status_of(cluster, "client")["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 3


@pytest.mark.integration
def test_probes_follow_the_service_but_a_past_check_stays_passed(cluster: LocalCluster) -> None:
    probe = {"exec": {"command": ["nc", "-z", "db", "80"]}}
    create(cluster, "Pod", "readiness", spec={"containers": [script("sleep 9000", readinessProbe=probe)]})
    assert not status_of(cluster, "readiness")["containerStatuses"][0]["ready"]
    create_service(cluster, "db")
    create_server(cluster, "db")
    assert status_of(cluster, "readiness")["containerStatuses"][0]["ready"]

    for name, duration in (("liveness", "infinity"), ("liveness-with-timer", "9000")):
        create(cluster, "Pod", name, spec={"containers": [script(f"sleep {duration}", livenessProbe=probe)]})
    create(cluster, "Pod", "checked", spec={"containers": [script("nc -z db 80 && sleep infinity")]})
    cluster.settle()
    cluster.advance(5)
    cluster.delete("service/db")
    cluster.settle()
    cluster.advance(45)
    assert not status_of(cluster, "readiness")["containerStatuses"][0]["ready"]
    names = ("liveness", "liveness-with-timer", "checked")
    assert [status_of(cluster, name)["containerStatuses"][0]["restartCount"] for name in names] == [1, 1, 0]


def test_files_follow_their_source_but_variables_and_sub_paths_do_not(cluster: LocalCluster) -> None:
    create_values(cluster)
    text = "until grep -q slow /settings/mode && grep -q go /projected/pod/labels; do sleep 1; done; echo $MODE $(cat /etc/mode)"
    run(cluster, "reader", text, has_values=True)
    cluster.settle()
    cluster.advance(10)
    cluster.patch("configmap/settings", {"data": {"mode": "slow"}})
    cluster.settle()
    cluster.advance(10)
    assert outcome_of(cluster, "reader") == "running"
    cluster.patch("pod/reader", {"metadata": {"labels": {"go": "yes"}}})
    cluster.settle()
    cluster.advance(2)
    assert (outcome_of(cluster, "reader"), cluster.logs("pod/reader")) == (0, "fast fast\n")


def test_a_service_that_changes_too_often_becomes_unknown(cluster: LocalCluster, monkeypatch) -> None:
    monkeypatch.setattr(container_inputs, "MAX_CHANGES", 2)
    run(cluster, "client", "until nc -z db 80; do sleep 1; done")
    cluster.settle()
    create_service(cluster, "db")
    cluster.advance(5)
    assert outcome_of(cluster, "client") == "running"
    cluster.delete("service/db")
    cluster.advance(5)
    assert outcome_of(cluster, "client") == "assumed"


def test_a_loop_still_waits_in_a_restored_cluster(cluster: LocalCluster) -> None:
    run(cluster, "client", "until nc -z db 80; do sleep 1; done")
    cluster.settle()
    cluster.restore(cluster.snapshot())
    cluster.advance(10)
    assert outcome_of(cluster, "client") == "running"
    create_service(cluster, "db")
    create_server(cluster, "db")
    cluster.settle()
    cluster.advance(2)
    assert status_of(cluster, "client")["phase"] == "Succeeded"


@pytest.mark.integration
def test_exec_knows_the_same(shop: LocalCluster) -> None:
    run(shop, "tools", "sleep infinity", has_values=True)
    shop.settle()

    def execute(text: str) -> subprocess.CompletedProcess[str]:
        command = [*kubectl_command(shop.kubeconfig_path), "exec", "tools", "--", "sh", "-c", text]
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)

    assert execute("echo $MODE; cat /settings/host; curl -s empty; echo $?").stdout == "fast\nabsent7\n"
    assert "it would have to assume that `curl -u … web` succeeds" in execute('curl -u "$PASSWORD" web').stderr
    assert take_failures(shop).count("was rejected") == 1


def test_exec_accepts_a_command_of_many_kilobytes(shop: LocalCluster) -> None:
    run(shop, "long-command", "sleep infinity")
    shop.settle()
    text = "a" * 10_000
    command = [*kubectl_command(shop.kubeconfig_path), "exec", "long-command", "--", "echo", text]

    result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)

    assert result.stdout == text + "\n", result.stderr


@pytest.mark.integration
def test_skipping_iterations_gives_the_result_of_running_them() -> None:
    random = Random(0)
    for _ in range(100):
        changes_s = tuple(sorted(random.uniform(0, 40) for _ in range(3)))
        up, down = shell.Host(resolves=True, ports=frozenset([80])), shell.Host(resolves=False)
        history = ((0.0, down), *zip(changes_s, (up, down, up), strict=True))
        environment = shell.Environment(
            "busybox", {}, False, find_host={"db": history}.__getitem__, changes_s=changes_s
        )
        command = ["sh", "-c", f"until nc -z db 80; do sleep {random.choice([0.5, 1, 3, 7])}; done"]
        skipped = shell.run_command(command, environment, shell.Input())
        complete = shell.run_command(command, environment._replace(started_s=0.0), shell.Input())
        assert skipped.after_s == pytest.approx(complete.after_s)


def test_an_empty_source_of_a_projected_volume_adds_no_files(shop: LocalCluster) -> None:
    volume = {"name": "v", "projected": {"sources": [{}, LABELS]}}
    container = script("grep -q app= /v/pod/labels && exit 7", volumeMounts=[{"name": "v", "mountPath": "/v"}])
    create(shop, "Pod", "empty-source", spec={"restartPolicy": "Never", "containers": [container], "volumes": [volume]})
    assert outcome_of(shop, "empty-source") == 7
