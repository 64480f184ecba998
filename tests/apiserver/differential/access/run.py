"""Differential testing of the questions that a server asks its authorizer, and of what it does with the answers.

    python -m tests.apiserver.differential.access.run    records kube-apiserver; the tests replay that

No role binds the user, so a webhook decides. It first allows everything. The request is then repeated with a refusal and
with a failure for each further question, and so on for the questions that follow. Repetitions of a question are ignored.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
from aiohttp import web

from apiserver.objects.meta import Object
from benchmarks.control_planes import kubernetes
from tests.apiserver.differential import recordings
from tests.apiserver.differential.access.cases import ADMIN, ADMISSION, KUBELET, USER, Case, list_cases
from tests.apiserver.server.assembly.conftest import serving

RECORDING = Path(__file__).parent / "testdata" / "questions.jsonl.xz"
GROUPS = {ADMIN: "system:masters", USER: "testers", KUBELET: "system:nodes"}
SETTLE_S = 1.2
"""kube-apiserver loads new policies once per second."""


class Session:
    """The client of a server at `url`, and its webhook. `flags` are for that server."""

    def __init__(self, client: aiohttp.ClientSession) -> None:
        self.url = ""
        self.flags: list[str] = []
        self.tokens = {user: secrets.token_hex() for user in GROUPS}
        self._client = client
        self._uid = ""
        self._questions: list[Object] = []
        self._answers: list[str] = []

    async def review(self, request: web.BaseRequest) -> web.Response:
        review = await request.json()
        if review["spec"] not in self._questions:
            self._questions.append(review["spec"])
        position = self._questions.index(review["spec"])
        answer = self._answers[position] if position < len(self._answers) else "allow"
        if answer == "fail":  # with a code that is not retried
            failure = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "message": "broken", "code": 400}
            return web.json_response(failure, status=400)
        return web.json_response(review | {"status": {"allowed": answer == "allow", "reason": "scripted"}})

    async def send(self, case: Case, answers: list[str]) -> Object:
        """Returns the questions and the response. The first questions get `answers`, and the others are allowed."""
        self._questions, self._answers = [], answers
        headers = {"Authorization": f"Bearer {self.tokens[case.user]}", "Content-Type": "application/json"}
        headers.update(case.headers)
        body = None if case.body is None else json.dumps(case.body).replace("$UID", self._uid)
        url = self.url + case.path
        async with self._client.request(case.method, url, data=body, headers=headers, ssl=False) as response:
            text = await response.text()
        document = json.loads(text) if response.content_type == "application/json" else {"message": text}
        if not case.name:
            assert response.ok, text
            self._uid = document["metadata"]["uid"]
        return {"questions": self._questions, "code": response.status, "message": document.get("message", "")}


@asynccontextmanager
async def open_session(directory: Path) -> AsyncIterator[Session]:
    async with aiohttp.ClientSession() as client:
        session = Session(client)
        async with serving(session.review) as url:
            kubeconfig, tokens = directory / "webhook.json", directory / "tokens.csv"
            kubeconfig.write_text(json.dumps({"clusters": [{"cluster": {"server": url}}], "users": [{"user": {}}]}))
            tokens.touch(0o600)
            tokens.write_text("".join(f"{session.tokens[user]},{user},1,{group}\n" for user, group in GROUPS.items()))
            session.flags = [
                f"--token-auth-file={tokens}",
                f"--authorization-webhook-config-file={kubeconfig}",
                "--authorization-webhook-version=v1",
                "--authorization-webhook-cache-authorized-ttl=0s",
                "--authorization-webhook-cache-unauthorized-ttl=0s",
                "--enable-admission-plugins=OwnerReferencesPermissionEnforcement,NodeRestriction",
                "--feature-gates=MutatingAdmissionPolicy=true,ClusterTrustBundle=true",
                f"--runtime-config={ADMISSION}/v1beta1=true,certificates.k8s.io/v1beta1=true",
            ]
            yield session


async def _explore(session: Session, case: Case, answers: list[str]) -> list[tuple[list[str], Object]]:
    """Returns the outcome for these answers, and for all answers to the later questions."""
    outcome = await session.send(case, answers)
    outcomes = [(answers, outcome)]
    for allowed in range(len(outcome["questions"]) - len(answers)):
        for answer in ("refuse", "fail"):
            outcomes += await _explore(session, case, [*answers, *["allow"] * allowed, answer])
    return outcomes


async def record(directory: Path) -> None:
    rows, is_settled = [], True
    async with open_session(directory) as session:
        # This mode is added to Node,RBAC.
        with kubernetes(*session.flags, "--authorization-mode=Webhook", only_api=True) as plane:
            session.url = json.loads(plane.kubeconfig.read_text())["clusters"][0]["cluster"]["server"]
            for case in list_cases():
                if not case.name:
                    await session.send(case, [])
                    is_settled = False
                    continue
                if not is_settled:
                    await asyncio.sleep(SETTLE_S)
                    is_settled = True
                # The first question is about the request itself, unless the Node authorizer answers that.
                answers = [] if case.user == KUBELET else ["allow"]
                rows.append((case.name, await _explore(session, case, answers)))
    recordings.save(RECORDING, rows)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(record(Path(temporary)))
