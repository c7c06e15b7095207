"""What an agent reports as held up, in its status and its metrics."""

import time
from dataclasses import replace

import pytest

from ha.commands.status import Report
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.node.agent import Agent
from ha.node.api import Endpoints
from ha.pods.absent_instances import AWAY
from ha.pods.blocks import Marks, block_family, find_blocks
from ha.pods.rollout_order import LAST
from ha.pods.unreachable_pods import ServicePod
from ha.tests.certificates import install, names_of

ME, TODO = "postgres-2", ServicePod("todo-a", "a", 8000, is_ready=False)
SILENT, ROLLOUT = ("api_server", ME), ("rollout", ME)


@pytest.mark.parametrize(
    ("marks", "expected", "ending"),
    [
        pytest.param(Marks(possible=(LAST,)), [], "", id="a healthy primary"),
        pytest.param(Marks(5, (LAST,)), [], "", id="the API server restarts"),
        pytest.param(Marks(20), [SILENT], "network policies", id="a standby without the API server"),
        pytest.param(
            Marks(20, (AWAY, LAST)),
            [SILENT, ROLLOUT],
            f"kubectl -n db annotate pod {ME} {AWAY}- {LAST}-",
            id="a primary without the API server",
        ),
        pytest.param(Marks(0, (AWAY, LAST), (LAST,)), [ROLLOUT], f"{ME} {LAST}-", id="its Role is gone"),
        pytest.param(Marks(down="postgres-0", down_s=20), [], "", id="a restart"),
        pytest.param(Marks(down="postgres-0", down_s=90), [ROLLOUT], "postgres-0", id="an instance is down"),
        pytest.param(
            Marks(removed=(TODO,)),
            [("unreachable", "todo-a")],
            "kubectl -n db delete pod todo-a",
            id="removed",
        ),
        pytest.param(Marks(20, removed=(TODO,)), [SILENT], "network policies", id="a removal that expires"),
    ],
)
def test_find_blocks(marks, expected, ending):
    blocks = list(find_blocks(ME, "db", marks))
    assert [(one.labels["kind"], one.labels["target"]) for one in block_family(blocks).samples] == expected
    assert "".join(block.message for block in blocks).endswith(ending)


def test_the_status_has_each_block_once_and_accepts_older_agents():
    [block] = find_blocks(ME, "db", Marks(removed=(TODO,)))
    nodes = ({"name": "postgres-0"}, *({"name": f"postgres-{i}", "blocks": [vars(block)]} for i in (1, 2)))
    assert Report(nodes, (), ()).warnings == [block.message]


def test_an_agent_without_the_api_server_says_so_until_it_answers(settings, monkeypatch):
    now, answers = [100.0], []
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(KubernetesApi, "_namespace", lambda _: "db")

    def answer(*_):
        if not answers:
            raise TimeoutError
        return answers[0]

    monkeypatch.setattr(KubernetesApi, "_answer", answer)
    install(settings.run, *names_of(settings))
    agent = Agent(replace(settings, me=ME))
    endpoints = Endpoints(agent._instance, agent._decider, agent._tasks.blocks)

    def reported_after(seconds):
        with pytest.raises(ApiError):
            agent._tasks._api.endpoints("pgpool")
        now[0] += seconds
        return [block["kind"] for block in endpoints.status(None).body.get("blocks", ())]

    assert reported_after(10) == []
    assert reported_after(10) == ["api_server", "rollout"]
    assert f'kube_flask_blocked{{kind="rollout",target="{ME}"}} 1' in str(endpoints.metrics(None).body)
    answers.append((404, {}))
    assert reported_after(60) == []
