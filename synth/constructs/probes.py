"""Startup, readiness and liveness probes."""

from __future__ import annotations

from typing import Any

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.values import named_port

__all__ = ["agent_probes", "http_probe"]


def http_probe(port: str, path: str, *, period_s: int, timeout_s: int, failures: int) -> k8s.Probe:
    """Return an HTTP probe of a named port that fails after `failures` consecutive errors or timeouts."""
    return k8s.Probe(
        http_get=k8s.HttpGetAction(path=path, port=named_port(port)),
        period_seconds=period_s,
        timeout_seconds=timeout_s,
        failure_threshold=failures,
    )


def agent_probes(unready_after_s: int) -> dict[str, Any]:
    """Return the probes of the agent in a PostgreSQL or pooler pod, as Container arguments.

    - Startup: the agent, not the database, must respond within 60 s.
    - Readiness: the pod becomes unready after `unready_after_s`, and ready again after one success. Five probes
      fit into that time at most, because each costs an idle agent 2 ms of CPU time.
    - Liveness: checks the agent's heartbeat, never PostgreSQL. A frozen pod is killed after 30 s (6 x 5 s).
    """
    period_s = max(1, unready_after_s // 5)
    return {
        "startup_probe": http_probe("agent", "/livez", period_s=1, timeout_s=2, failures=60),
        "readiness_probe": http_probe(
            "agent", "/readyz", period_s=period_s, timeout_s=2, failures=unready_after_s // period_s
        ),
        "liveness_probe": http_probe("agent", "/livez", period_s=5, timeout_s=5, failures=6),
    }
