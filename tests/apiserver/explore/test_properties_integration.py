"""`kube.explore` with samples: bad input, the selection of checks, and the steps that an alarm prints.

examples/website_operator has a planted bug for each property.
"""

from __future__ import annotations

import json
import socket
import sys
from pathlib import Path

import pytest

from apiserver import ExplorationError, LocalCluster
from apiserver.cli.explore.formats import FORMATS
from apiserver.explore.properties import first_reference
from apiserver.explore.properties.samples import read_samples
from apiserver.explore.steps import read_scenario
from tests.apiserver.explore.site_operators import (
    EXAMPLES,
    SAMPLE,
    build_site,
    end_budget_after_first_run,
    expect_inconclusive,
    explore_source,
    shorten_start,
)
from tests.apiserver.testing.installations import MIRROR_OPERATOR

# It sets no owner references, and does not watch what it has created.
OPERATOR = [sys.executable, str(EXAMPLES / "crash.py"), "corrected"]
INVALID_SAMPLE = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "Stub"}}
DRIFT = "drift:site/blog:delete:configmap/blog"
CHANGE = "path-independence:site/blog:value:spec.image"
KILL = "kill:create:secrets:blog:1"

pytestmark = pytest.mark.kube(apply=[EXAMPLES / "site-crd.yaml"])


def test_a_sample_needs_a_crd(kube: LocalCluster):
    sample = {"apiVersion": "example.com/v1", "kind": "Shop", "metadata": {"name": "a"}}
    with pytest.raises(ExplorationError, match="the sample has no CRD: it is Shop of example.com/v1"):
        kube.explore(samples=sample, operator=OPERATOR)


def test_a_scaffolded_sample_may_have_a_spec_without_a_value(kube: LocalCluster):
    schema = {"type": "object", "properties": {"spec": {"type": "object"}}}
    operation = {"op": "replace", "path": "/spec/versions/0/schema/openAPIV3Schema", "value": schema}
    crd = kube.patch("crd/sites.example.com", [operation])
    [sample] = read_samples("{apiVersion: example.com/v1, kind: Site, metadata: {name: a}, spec: }", [crd], ["default"])
    assert "spec" not in kube.apply(sample.obj)[0]


def test_it_is_an_error_if_the_server_rejects_all_samples(kube: LocalCluster):
    with pytest.raises(ExplorationError, match=r"^the sample site/Stub cannot be applied: .*metadata.name: Invalid"):
        kube.explore(samples=INVALID_SAMPLE, operator=OPERATOR)


@pytest.mark.recorded
def test_a_rejected_sample_is_a_warning_and_the_others_are_checked(kube: LocalCluster):
    options = {"properties": ["restart"], "faults": [], "patience_s": 1, "check": False}
    result = kube.explore(samples=[INVALID_SAMPLE, SAMPLE], operator=OPERATOR, **options)
    assert [run.verdict for run in result.runs] == ["not checked", "passed"]
    [warning] = result.warnings
    assert warning.tolerance == "sample-not-checked"
    assert warning.symptoms[0].startswith("site/Stub: the sample site/Stub cannot be applied")


@pytest.mark.parametrize(
    ("options", "message"),
    [({"properties": ["drfit"]}, "properties 'drfit': expected"), ({"properties": [], "faults": []}, "neither")],
)
def test_the_selection_is_validated_before_any_run(kube: LocalCluster, options: dict, message: str):
    with pytest.raises(ValueError, match=message):
        kube.explore(samples=SAMPLE, operator=OPERATOR, **options)


def test_a_step_can_name_the_version_of_a_resource(kube: LocalCluster):
    kube.apply(SAMPLE)
    assert kube.get("sites.v1.example.com/blog")["kind"] == "Site"
    with pytest.raises(ValueError, match="no resource"):
        kube.get("sites.v2.example.com/blog")


@pytest.mark.recorded
def test_a_violation_is_reported_with_steps_that_reproduce_it(kube: LocalCluster, tmp_path: Path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    only = [DRIFT, "restart:*", "recovery:*"]
    result = kube.explore(samples=SAMPLE, operator=OPERATOR, only=only, patience_s=1, check=False)

    [alarm] = result.alarms
    assert alarm.symptoms == ["configmap/blog is not restored after its deletion", "configmap/blog is missing"]
    verdicts = {run["property"]: run["verdict"] for run in json.loads(FORMATS["json"](result))["runs"]}
    # The operator does not use the image, so there is nothing to recover from.
    assert verdicts == {"restart": "passed", "drift": "wrong state", "recovery": "not checked"}
    assert f'name="{DRIFT}"' in FORMATS["junit"](result)

    (steps := tmp_path / "steps.yaml").write_text(alarm.runs[0].reproduction)
    assert steps.read_text().endswith("- wait: configmaps/blog\n  until: exists\n")
    shorten_start(monkeypatch, 5.0)  # a reference waits for at least so long
    with pytest.raises(ExplorationError, match="the scenario fails without a fault: TimeoutError: .*configmap"):
        kube.explore(read_scenario(steps), operator=OPERATOR, patience_s=1)


@pytest.mark.recorded
def test_a_sample_that_the_operator_ignores_is_an_error(kube: LocalCluster):
    mirror = [sys.executable, str(MIRROR_OPERATOR)]
    with pytest.raises(ExplorationError, match="the operator ignores the sample site/blog"):
        kube.explore(samples=SAMPLE, operator=mirror)


@pytest.mark.recorded
def test_an_annotation_of_the_sample_does_not_count_as_work(kube: LocalCluster):
    """A framework such as kopf annotates each object, even if no handler applies to it."""
    source = """
import controller
def reconcile(api, site):
    if "annotations" not in site["metadata"]:
        site["metadata"]["annotations"] = {"seen": "yes"}
        api.update("sites", site)
controller.run(reconcile)
"""
    with pytest.raises(ExplorationError, match="the operator ignores the sample site/blog"):
        explore_source(kube, source, only="restart:*")


def test_a_webhook_that_times_out_is_an_error(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    shorten_start(monkeypatch, 5.0)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        webhook = {
            "name": "hook.example.com",
            "clientConfig": {"url": f"https://127.0.0.1:{silent.getsockname()[1]}"},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["sites"], "operations": ["CREATE"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 2,
        }
        kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        kube.apply({**kind, "metadata": {"name": "hook"}, "webhooks": [webhook]})
        with pytest.raises(ExplorationError, match='site/blog cannot be applied: .*webhook "hook.example.com"'):
            kube.explore(samples=SAMPLE, operator=OPERATOR, patience_s=1)


@pytest.mark.recorded
def test_the_list_has_the_faults_of_the_derived_scenario_and_then_the_checks(kube: LocalCluster):
    result = kube.explore(samples=SAMPLE, operator=OPERATOR, skip="cleanup:*", list_only=True, check=False)
    ids = [trial.id for trial in result.planned]
    assert ids.index("down:step:4") < ids.index(DRIFT)
    assert {left_out.fault.kind for left_out in result.left_out if left_out.reason == "skipped"} == {"cleanup"}


@pytest.mark.recorded
def test_an_accepted_violation_passes_beside_the_faults_of_a_scenario(kube: LocalCluster, tmp_path: Path):
    (accepted := tmp_path / "accepted.yaml").write_text('- {faults: "drift:*", symptoms: "*", reason: Not repaired.}')
    (steps := tmp_path / "steps.yaml").write_text(f"- apply: {SAMPLE}\n- restart: operator")
    only = [DRIFT, "kill:create:secrets:*"]
    result = kube.explore(
        read_scenario(steps), samples=SAMPLE, operator=OPERATOR, only=only, accepted=accepted, patience_s=2
    )
    assert [run.verdict for run in result.runs] == ["passed", "wrong state"]
    assert [alarm.reason for alarm in result.accepted] == ["Not repaired."]


@pytest.mark.recorded
def test_an_edit_that_stays_is_a_warning(kube: LocalCluster):
    edit = "drift:site/blog:edit:configmap/blog"
    result = expect_inconclusive(
        "stays", kube.explore, samples=SAMPLE, operator=OPERATOR, only=edit, patience_s=1, check=False
    )
    assert not result.alarms
    assert [warning.tolerance for warning in result.warnings] == ["edit-not-reverted"]


@pytest.mark.recorded
def test_an_edit_after_which_the_dependent_is_lost_is_an_alarm(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    if "status" not in site:
        api.ensure("configmaps", {"metadata": {"name": "blog", "labels": {"site": "blog"}}, "data": {"a": "1"}})
        api.set_phase(site, "Ready")
    elif (config := api.get("configmaps", "blog")) and config["data"] != {"a": "1"}:
        api.delete("configmaps", "blog")
controller.run(reconcile, watch=["configmaps"])
"""
    [alarm] = explore_source(kube, source, only="drift:site/blog:edit:configmap/blog").alarms
    assert alarm.symptoms[1:] == ["configmap/blog is missing"]


@pytest.mark.recorded
def test_an_operator_that_crashes_on_a_valid_spec_raises_an_alarm(kube: LocalCluster):
    source = (
        "import controller, crash\n"
        "controller.run(lambda api, site: [site['spec']['image'].split(':1.28')[1], crash.corrected(api, site)])"
    )
    options = {
        "env": {"PYTHONPATH": str(EXAMPLES)},
        "only": "path-independence:*:value:spec.image",
        "faults": [],
        "check": False,
    }
    [alarm] = kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], patience_s=2, **options).alarms
    assert alarm.verdict == "operator exited"
    assert alarm.symptoms[0].endswith("afterward, the operator exits with code 1")


@pytest.mark.recorded
@pytest.mark.parametrize(("pause_s", "probe_s"), [(3, 0), (0, 15)], ids=["operator's timer", "readiness probe"])
def test_a_quiet_state_is_not_taken_for_the_final_one(kube: LocalCluster, pause_s: int, probe_s: int):
    source = f"""
import controller, manifests, time
def reconcile(api, site):
    api.set_phase(site, "Ready")
    if api.get("pods", "blog") is None:
        time.sleep({pause_s})
        pod = manifests.build_pod(site, name="blog")
        pod["spec"]["containers"][0]["readinessProbe"] = dict(tcpSocket=dict(port=80), initialDelaySeconds={probe_s})
        api.create("pods", pod)
controller.run(reconcile, watch=["pods"])
"""
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "properties": ["convergence", "drift"], "faults": []}
    result = kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], patience_s=30, **options)
    assert {run.check.id: run.verdict for run in result.runs} == {
        "convergence:site/blog": "passed",
        "drift:site/blog:delete:pod/blog": "passed",
    }


@pytest.mark.recorded
@pytest.mark.kube(strict_simulation=False)
def test_a_violation_is_a_warning_if_the_operator_needs_its_simulated_pods(kube: LocalCluster):
    source = """
import contextlib, controller, manifests
def reconcile(api, site):
    api.ensure("services", manifests.build_service("blog"))
    if api.get("pods", "blog") is None:
        api.create("pods", manifests.build_pod(site, name="blog"))
    elif site["metadata"]["generation"] > 1:
        with contextlib.suppress(Exception):
            api.get("pods", "blog/proxy/drain")
controller.run(reconcile)
"""
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "only": "path-independence:*:value:spec.image", "faults": []}
    result = expect_inconclusive(
        "could not be confirmed",
        kube.explore,
        samples=SAMPLE,
        operator=[sys.executable, "-c", source],
        patience_s=2,
        check=False,
        **options,
    )
    [warning] = result.warnings
    assert not result.alarms
    assert warning.symptoms[0] == "spec.image: changing it has no effect on pod/blog"
    assert warning.runs[0].remark.endswith("tried to reach a simulated pod (pods/proxy)")


@pytest.mark.recorded
def test_recovery_waits_for_an_operator_that_reads_for_long_before_it_writes(kube: LocalCluster):
    source = """
import controller, manifests, time
def reconcile(api, site):
    for number in range(10):
        api.get("secrets", f"optional-{number}")
        time.sleep(0.2)
    config = api.ensure("configmaps", {"metadata": {"name": "blog"}})
    if config.get("data") != site["spec"]:
        api.update("configmaps", config | {"data": site["spec"]})
controller.run(reconcile)
"""
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "properties": ["recovery"], "faults": []}
    [run] = kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], **options).runs
    assert run.verdict == "passed"


@pytest.mark.recorded
def test_an_exit_is_an_alarm_whatever_the_log_says(kube: LocalCluster):
    source = """
import controller, crash, sys
def reconcile(api, site):
    if site["metadata"]["generation"] > 1:
        sys.exit("problem running manager: leader election lost")
    crash.corrected(api, site)
controller.run(reconcile)
"""
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "properties": ["recovery"], "faults": []}
    with pytest.raises(AssertionError, match="afterward, the operator exits with code 1"):
        kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], **options)


FAILING_HANDLER = """
import controller, kopf, manifests
@kopf.on.create("sites")
def create(name, **_):
    controller.Api().ensure("secrets", manifests.build_secret(name, "password"))
    raise RuntimeError("no license")
kopf.run(standalone=True, clusterwide=True)
"""
INVALID_WRITE = """
import controller, manifests, time
def reconcile(api, site):
    api.ensure("secrets", manifests.build_secret("blog", "password"))
    time.sleep(controller.RETRY_S)
    controller.RETRY_S *= 2
    api.create("configmaps", {"metadata": {"name": "Invalid"}})
controller.run(reconcile)
"""
# The operator looks idle after the creation. The failures only begin while the run waits for the operator's timers.
LATE_INVALID_WRITE = """
import controller, manifests, time
delays_s = [5, 0.2, 0.4, 60]
def reconcile(api, site):
    api.ensure("secrets", manifests.build_secret("blog", "password"))
    time.sleep(delays_s.pop(0))
    api.create("configmaps", {"metadata": {"name": "Invalid"}})
controller.run(reconcile)
"""


@pytest.mark.recorded
@pytest.mark.parametrize(
    ("source", "complaint"),
    [
        (FAILING_HANDLER, "create keeps failing for site/blog: no license"),
        (INVALID_WRITE, "the server rejects: create configmaps (status 422)"),
        (LATE_INVALID_WRITE, "the server rejects: create configmaps (status 422)"),
    ],
    ids=["kopf's handler", "invalid write", "late invalid write"],
)
def test_an_operator_that_retries_for_ever_does_not_converge(kube: LocalCluster, source: str, complaint: str):
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "properties": ["convergence"], "faults": [], "check": False}
    [alarm] = kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], patience_s=3, **options).alarms
    assert alarm.verdict == "never idle"
    assert alarm.symptoms[0].endswith(complaint)


@pytest.mark.recorded
def test_a_handler_that_succeeds_within_the_patience_converges(kube: LocalCluster):
    source = FAILING_HANDLER.replace("name, **_", "name, retry, **_").replace(
        'raise RuntimeError("no license")', 'if not retry: raise kopf.TemporaryError("not yet", delay=12)'
    )
    options = {"env": {"PYTHONPATH": str(EXAMPLES)}, "properties": ["convergence"], "faults": []}
    [run] = kube.explore(samples=SAMPLE, operator=[sys.executable, "-c", source], **options).runs
    assert run.verdict == "passed"


@pytest.mark.recorded
def test_an_alarm_says_that_kopf_was_still_going_to_retry(kube: LocalCluster):
    source = FAILING_HANDLER.replace('raise RuntimeError("no license")', "")
    [alarm] = explore_source(kube, source, only="500:create:secrets:*").alarms
    assert alarm.runs[0].remark == "kopf is still going to retry a handler, so a longer patience may let it recover"


@pytest.mark.recorded
def test_a_check_that_has_begun_within_the_budget_is_decided(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    """The operator ignores the change, so the check needs further runs after the end of the budget."""
    source = """
import controller
def reconcile(api, site):
    api.ensure("configmaps", {"metadata": {"name": "blog"}, "data": site["spec"]})
controller.run(reconcile)
"""
    end_budget_after_first_run(monkeypatch)
    options = {"only": "path-*:value:spec.image", "faults": [], "budget_s": 3600, "check": True}
    with pytest.raises(AssertionError, match="spec.image: changing it has no effect on configmap/blog"):
        explore_source(kube, source, **options)


@pytest.mark.recorded
def test_a_fault_that_is_named_beside_the_checks_cannot_get_lost_in_the_budget(kube: LocalCluster, monkeypatch):
    end_budget_after_first_run(monkeypatch)
    with pytest.raises(ExplorationError, match="the budget ended before a run of "):
        kube.explore(samples=SAMPLE, operator=OPERATOR, only=["restart:*", KILL], budget_s=0.01, patience_s=1)


@pytest.mark.recorded
def test_a_pattern_may_select_faults_and_no_check(kube: LocalCluster):
    result = kube.explore(samples=SAMPLE, operator=OPERATOR, only="ki*:secrets:*", patience_s=1, check=False)
    assert [(run.fault.id, run.verdict) for run in result.runs] == [(KILL, "passed")]


@pytest.mark.recorded
def test_the_list_names_a_rejected_sample_and_a_mistyped_id(kube: LocalCluster):
    options = {"samples": [INVALID_SAMPLE, SAMPLE], "operator": OPERATOR, "list_only": True}
    with pytest.raises(ExplorationError, match="Note: site/Stub: the sample site/Stub cannot be applied"):
        kube.explore(only="restart:*", **options)
    with pytest.raises(ExplorationError, match="no run with the id kill:create:typo:blog:1"):
        kube.explore(only=["restart:*", "kill:create:typo:blog:1"], check=False, **options)
    with pytest.raises(ExplorationError, match=r"no check with the id drift:site/Stub:.*\n.* cannot be applied"):
        kube.explore(only="drift:site/Stub:*", **options)


@pytest.mark.recorded
def test_an_operator_that_misses_the_whole_life_of_a_sample_need_not_leave_anything_behind(kube: LocalCluster):
    result = expect_inconclusive(
        "ordinary start", kube.explore, samples=SAMPLE, operator=OPERATOR, only="down:step:1", patience_s=1, check=False
    )
    assert [run.verdict for run in result.runs] == ["passed"]


@pytest.mark.recorded
def test_a_dependent_that_is_made_again_for_a_deleted_sample_is_a_warning(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    owner = dict(apiVersion="example.com/v1", kind="Site", name="blog", uid=site["metadata"]["uid"])
    api.ensure("configmaps", {"metadata": {"name": "blog", "labels": {"site": "blog"}, "ownerReferences": [owner]}})
def trust_the_cache(api, name, done=set()):
    if name in controller.cache["sites"] and name not in done:
        done.add(name)
        reconcile(api, controller.cache["sites"][name])
controller.run(reconcile, watch=["configmaps"], on_delete=trust_the_cache)
"""
    result = explore_source(kube, source, only="stale-cache:create:configmaps:blog:1:sites")
    assert not result.alarms
    assert [warning.symptoms for warning in result.warnings] == [
        ["configmap/blog was deleted twice instead of once, and was created twice instead of once"]
    ]


@pytest.mark.recorded
def test_each_run_lets_the_operator_handle_the_companions_first(kube: LocalCluster):
    source = """
import controller, crash, threading, time
def grant():
    api = controller.Api()
    for _, config in api.watch("configmaps", "0"):
        if config["metadata"]["name"] == "request":
            time.sleep(0.5)
            api.ensure("configmaps", {"metadata": {"name": "granted"}})
threading.Thread(target=grant, daemon=True).start()
controller.run(crash.corrected)
"""
    kube.apply("""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: granted}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints: {resourceRules: [{apiGroups: ["*"], apiVersions: [v1], operations: [CREATE], resources: [sites]}]}
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: granted}
spec:
  policyName: granted
  validationActions: [Deny]
  paramRef: {name: granted, namespace: default, parameterNotFoundAction: Deny}
""")
    request = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "request"}}
    result = explore_source(kube, source, samples=[request, SAMPLE], properties=["convergence", "restart"], faults=[])
    assert [run.verdict for run in result.runs] == ["passed", "passed"]


@pytest.mark.recorded
def test_a_crash_is_an_alarm_even_if_the_operator_does_not_converge(kube: LocalCluster):
    source = """
import controller, crash, threading, time
def poll():
    api = controller.Api()
    while True:
        for _ in range(10):
            api.get("configmaps", "settings")
        time.sleep(1)
def reconcile(api, site):
    assert site["metadata"]["generation"] == 1
    crash.corrected(api, site)
threading.Thread(target=poll, daemon=True).start()
controller.run(reconcile)
"""
    assert [alarm.verdict for alarm in explore_source(kube, source, only=CHANGE).alarms] == ["operator exited"]


@pytest.mark.recorded
def test_a_hot_loop_for_a_changed_sample_is_an_alarm(kube: LocalCluster):
    source = """
import controller, time
def reconcile(api, site):
    config = api.ensure("configmaps", {"metadata": {"name": "blog", "labels": {"site": "blog"}}})
    if site["spec"]["image"] != "nginx:1.28":
        api.update("configmaps", config | {"data": {"time": str(time.time())}})
controller.run(reconcile, watch=["configmaps"])
"""
    [alarm] = explore_source(kube, source, only=CHANGE).alarms
    assert alarm.verdict == "never idle"
    assert alarm.symptoms[0].endswith("the operator keeps sending: update configmaps")


@pytest.mark.recorded
def test_an_entry_that_remains_in_a_shared_object_violates_cleanup(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    routes = api.get("configmaps", "routes")
    api.update("configmaps", routes | {"data": routes["data"] | {"blog": "/blog"}})
controller.run(reconcile)
"""
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "routes"}, "data": {"shop": "/shop"}})
    [alarm] = explore_source(kube, source, only="cleanup:site/blog:object").alarms
    assert alarm.symptoms == [
        "deleting site/blog leaves configmap/routes",
        'configmap/routes: data.blog is "/blog", but should not be set',
    ]


@pytest.mark.recorded
def test_a_restart_may_write_its_time_into_a_status_but_not_into_a_dependent(kube: LocalCluster):
    source = """
import controller, datetime
STARTED = datetime.datetime.now(datetime.UTC).isoformat()
def reconcile(api, site):
    config = api.ensure("configmaps", {"metadata": {"name": "blog"}})
    api.update("configmaps", config | {"data": {"started": STARTED}})
    api.set_phase(site, f"Ready since {STARTED}")
controller.run(reconcile)
"""
    [alarm] = explore_source(kube, source, only="restart:*").alarms
    assert [(str(one.name), one.path) for one in alarm.runs[0].differences] == [("configmap/blog", "data.started")]


@pytest.mark.recorded
def test_a_short_patience_does_not_hide_a_timer_from_convergence(kube: LocalCluster):
    source = """
import controller, itertools, threading, time
def tick(api):
    for count in itertools.count():
        time.sleep(6)
        api.update("configmaps", api.ensure("configmaps", {"metadata": {"name": "blog"}}) | {"data": {"n": str(count)}})
threading.Thread(target=tick, args=[controller.Api()], daemon=True).start()
controller.run(lambda api, site: api.ensure("configmaps", {"metadata": {"name": "blog"}}))
"""
    assert [alarm.verdict for alarm in explore_source(kube, source, only="convergence:*").alarms] == ["never idle"]


@pytest.mark.recorded
def test_a_time_that_a_timer_rewrites_is_not_blamed_on_the_restart(kube: LocalCluster):
    source = """
import controller, datetime, threading, time
def write(api, site=None):
    now = datetime.datetime.now(datetime.UTC).isoformat()
    api.update("configmaps", api.ensure("configmaps", {"metadata": {"name": "blog"}}) | {"data": {"seen": now}})
def tick(api):
    while True:
        time.sleep(6)
        write(api)
threading.Thread(target=tick, args=[controller.Api()], daemon=True).start()
controller.run(write)
"""
    result = explore_source(kube, source, only=["convergence:*", "restart:*"])
    assert [alarm.runs[0].check.kind for alarm in result.alarms] == ["convergence"]


@pytest.mark.recorded
def test_a_failure_that_needs_earlier_checks_is_a_warning(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    config = api.ensure("configmaps", {"metadata": {"name": "blog"}})
    if site["metadata"]["generation"] <= 3:
        api.update("configmaps", config | {"data": site["spec"]})
controller.run(reconcile)
"""
    sample = INVALID_SAMPLE | {"metadata": {"name": "blog"}, "spec": {"image": "nginx:1.28", "title": "Blog 1"}}
    result = expect_inconclusive(
        "could not be confirmed",
        explore_source,
        kube,
        source,
        samples=sample,
        only="path-independence:*:value:*",
        faults=[],
    )
    assert sorted((run.verdict, run.tolerance) for run in result.runs) == [("passed", ""), ("warning", "unconfirmed")]


@pytest.mark.recorded
def test_a_random_value_that_only_the_changed_sample_has_is_no_failure(kube: LocalCluster):
    source = """
import controller, secrets
def reconcile(api, site):
    config = api.ensure("configmaps", {"metadata": {"name": "blog"}})
    data = {} if site["spec"]["image"] == "nginx:1.28" else config.get("data") or {"salt": secrets.token_hex()}
    api.update("configmaps", config | {"data": data})
controller.run(reconcile)
"""
    assert [run.verdict for run in explore_source(kube, source, only=CHANGE).runs] == ["passed"]


@pytest.mark.recorded
def test_without_convergence_the_other_checks_do_not_wait_for_timers(kube: LocalCluster, monkeypatch):
    monkeypatch.setattr(first_reference, "SLEEP_S", float("inf"))  # the check of convergence would never end
    options = {"properties": ["convergence", "restart"], "skip": "convergence:*", "faults": [], "patience_s": 1}
    result = kube.explore(samples=SAMPLE, operator=OPERATOR, **options)
    assert [(run.check.kind, run.verdict) for run in result.runs] == [("restart", "passed")]


@pytest.mark.recorded
def test_the_order_is_checked_for_a_sample_that_cannot_be_changed(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    port = 8000 + len(controller.cache["sites"])
    api.ensure("configmaps", {"metadata": {"name": site["metadata"]["name"]}, "data": {"port": str(port)}})
controller.run(reconcile)
"""
    operation = {"op": "replace", "path": "/spec/versions/0/schema/openAPIV3Schema", "value": {"type": "object"}}
    kube.patch("crd/sites.example.com", [operation])
    sample = INVALID_SAMPLE | {"metadata": {"name": "blog"}}
    result = explore_source(kube, source, samples=sample, only=["path-independence:*", "independence:*:order"])
    assert {run.check.kind: run.verdict for run in result.runs} == {
        "path-independence": "not checked",
        "independence": "wrong state",
    }
    assert result.alarms[0].symptoms[0] == "an earlier Site changes configmap/blog"


@pytest.mark.recorded
def test_content_that_the_operator_writes_into_the_sample_must_follow_a_change(kube: LocalCluster):
    source = """
import controller
def reconcile(api, site):
    if "mirror" not in site["spec"]:
        api.update("sites", site | {"spec": site["spec"] | {"mirror": site["spec"]["image"]}})
controller.run(reconcile)
"""
    [alarm] = explore_source(kube, source, only=CHANGE).alarms
    assert [difference.path for difference in alarm.runs[0].differences] == ["spec.mirror"]


WARN = """
import controller
def warn(api):
    involved = {"kind": "Site", "namespace": "default", "name": "blog"}
    api.ensure("events", {"metadata": {"name": "hint"}, "involvedObject": involved, "type": "Warning", "message": "old"})
"""


@pytest.mark.recorded
def test_a_warning_event_does_not_hide_an_object_that_a_change_leaves_behind(kube: LocalCluster):
    source = f"""{WARN}
def reconcile(api, site):
    api.ensure("configmaps", dict(metadata=dict(name="blog")))
    if site["spec"]["image"] == "nginx:1.28":
        api.ensure("configmaps", dict(metadata=dict(name="legacy")))
    else:
        warn(api)
controller.run(reconcile)
"""
    [alarm] = explore_source(kube, source, only=CHANGE).alarms
    assert alarm.symptoms[1:] == ["configmap/legacy exists, but should not"]


@pytest.mark.recorded
def test_a_warning_event_does_not_hide_a_finalizer_that_stays(kube: LocalCluster):
    source = f"""{WARN}
def reconcile(api, site):
    warn(api)
    if "finalizers" not in site["metadata"]:
        api.update("sites", site | dict(metadata=site["metadata"] | dict(finalizers=["example.com/dns"])))
controller.run(reconcile)
"""
    [alarm] = explore_source(kube, source, only="cleanup:site/blog:object").alarms
    assert alarm.symptoms[0] == "deleting site/blog leaves site/blog"


@pytest.mark.recorded
def test_bugs_that_need_a_second_create_or_a_scale_down_and_up_are_found_without_a_fault(kube: LocalCluster):
    source = """
import controller
uids, sizes = set(), set()
def reconcile(api, site):
    uids.add(site["metadata"]["uid"])
    sizes.add(site["spec"]["servers"])
    if len(uids) > 1:
        return
    owner = dict(apiVersion="example.com/v1", kind="Site", name="blog", uid=site["metadata"]["uid"])
    config = api.ensure("configmaps", {"metadata": {"name": "blog", "ownerReferences": [owner]}})
    data = {"servers": str(min(sizes) if site["spec"]["servers"] == 3 else site["spec"]["servers"])}
    if config.get("data") != data:
        api.update("configmaps", config | {"data": data})
controller.run(reconcile)
"""
    result = explore_source(
        kube, source, samples=build_site(servers=3), only=["*:second-create", "*:spec.servers"], faults=[]
    )
    assert {run.check.id: run.verdict for run in result.runs if run.check.place != "remove:spec.servers"} == {
        "cleanup:site/blog:second-create": "wrong state",
        "path-independence:site/blog:value:spec.servers": "passed",
        "path-independence:site/blog:decrease:spec.servers": "wrong state",
    }
