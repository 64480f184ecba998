"""Reads testdata/configurations.txt, and records it: python -m tests.apiserver.scheduler.configurations KUBE_SCHEDULER

plugins {score: {enabled: [{name: NodePorts}]}}    a case: a key of PLACES or a plugin's name, and the YAML to put there
> plugin "NodePorts" does not extend …             kube-scheduler rejects it with this message
= score TaintToleration*3 NodeAffinity*2 …         it is accepted, and this extension point differs from the default
< …                                                our message, if it is not that of kube-scheduler
! Since 1.36, …                                    why we reject what kube-scheduler 1.34 accepts
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

PATH = Path(__file__).parent / "testdata" / "configurations.txt"
HEADER = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
ARGS = "{profiles: [{pluginConfig: [{name: %s, args: %%s}]}]}"
REQUIRED = "{addedAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [%s]}}}"
PLACES = {
    "config": "%s",
    "plugins": "{profiles: [{plugins: %s}]}",
    "extenders": "{extenders: %s}",
    "term": ARGS % "NodeAffinity" % REQUIRED,
}
POINTS = ("Filter", "PostFilter", "Score")
"""The extension points that are compared. The order of scores does not matter."""
FEATURES = "StorageCapacityScoring=true"
"""The feature gates that 1.37 enables, but 1.34 does not."""
_CONTEXT = re.compile(
    r"(initializing profiles: creating profile for scheduler name|profile) default-scheduler: |couldn't build extenders: "
    r'|initializing plugin "\w+": |pluginConfig of \w+: |extender : |strict decoding error: |decoding args for plugin \w+: '
    r"|(decoding \.)?profiles\[0\]\.pluginConfig\[0\](: (?=strict|decoding|args)|\.args\.)"
    r"|addedAffinity\.required\w+\.nodeSelectorTerms.0.\.|(?<=consist of) alphanumeric.*?'\)(?=$|[],])| in scheme .*"
)


def shorten(message: str) -> str:
    """Removes the parts of an error that are the same in many cases."""
    return _CONTEXT.sub("", message.partition("\n")[0]).strip()


class Case(NamedTuple):
    line: str
    marked: list[str]

    def find(self, mark: str) -> list[str]:
        return [line[2:] for line in self.marked if line[0] == mark]

    @property
    def text(self) -> str:
        """The configuration file."""
        place, _, content = self.line.partition(" ")
        body = (PLACES.get(place) or ARGS % place) % content
        header = [f"{key}: {value}, " for key, value in HEADER.items() if not body.startswith("{" + key)]
        return "---\n{" + "".join(header) + body[1:]


def load() -> list[Case]:
    """Returns all lines as cases, also comments and empty lines."""
    cases: list[Case] = []
    for line in PATH.read_text().splitlines():
        if line.startswith(tuple("><=!")):
            cases[-1].marked.append(line)
        else:
            cases.append(Case(line, []))
    return cases


def ask(binary: str, case: Case) -> list[str]:
    """Returns the error of kube-scheduler, or the plugins of its first profile."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "in").write_text(case.text)
        flags = (
            "--config in --write-config-to out --master http://127.0.0.1:1 --secure-port 0 -v 2 --logging-format json"
        )
        command = [binary, *flags.split(), "--feature-gates", FEATURES]
        result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode:
        last = result.stderr.splitlines()[-1]  # JSON, or klog's text if the logger was not configured yet
        return ["> " + shorten(json.loads(last)["err"] if last[0] == "{" else json.loads(last.partition(" err=")[2]))]
    found = next(json.loads(line)["Plugins"] for line in result.stderr.splitlines() if '"Plugins":' in line)
    plugins = {point: [(each["Name"], each["Weight"]) for each in found[point]["Enabled"] or ()] for point in POINTS}
    return [f"= {describe(point, each)}" for point, each in plugins.items()]


def describe(point: str, plugins: list[tuple[str, int]]) -> str:
    names = sorted(f"{name}*{weight}" for name, weight in plugins) if point == "Score" else dict(plugins)
    return " ".join([point, *names])


def record(binary: str) -> None:
    default, lines = ask(binary, Case("config {}", [])), []
    for case in load():
        responses = ask(binary, case) if case.line and case.line[0] != "#" else []
        lines += [case.line, *(line for line in responses if line not in default or case.line == "config {}")]
        lines += [line for line in case.marked if line[0] in "<!"]
    PATH.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    record(sys.argv[1])
