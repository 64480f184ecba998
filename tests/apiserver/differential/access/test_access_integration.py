"""Our server asks its authorizer what kube-apiserver 1.34.3 asked, and responds to each answer as it did."""

from apiserver.cli.serve.flags import parse_flags
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.differential import recordings
from tests.apiserver.differential.access.cases import list_cases
from tests.apiserver.differential.access.run import RECORDING, open_session
from tests.apiserver.servers import running

NOT_CREATED = ("missing status: apply", "missing status: put")
"""kube-apiserver validates the status of a missing Service as a new object. We never create through a subresource."""


async def test_the_questions_and_responses_are_those_of_kube_apiserver(tmp_path):
    recorded, differences = dict(recordings.load(RECORDING)), []
    async with open_session(tmp_path) as session, AsyncCluster(members=1) as store:
        flags = ["--port=0", "--kubernetes-version=1.34", "--authorization-mode=Node,RBAC,Webhook", *session.flags]
        async with running(ApiServer(parse_flags(flags)[0].config, store.client())) as server:
            session.url = server.url
            for case in list_cases():
                if not case.name:
                    await session.send(case, [])
                    # A consistent list waits until the server's cache has the object.
                    await session.send(case._replace(name="list", method="GET", body=None), [])
                    continue
                for answers, expected in recorded.pop(case.name):
                    outcome = await session.send(case, answers)
                    if case.name in NOT_CREATED:
                        assert (outcome["code"], outcome["questions"]) == (404, expected["questions"])
                    elif outcome != expected:
                        differences.append((case.name, answers, expected, outcome))
    assert not recorded
    assert not differences, differences
