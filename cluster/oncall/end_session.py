"""Terminates exactly one session, unless it is the platform's own or its commit is not replicated yet."""

from datetime import datetime

from cluster.oncall.activity import CLIENT, Session
from cluster.oncall.instances import EPOCH, Instance
from cluster.oncall.superuser import query
from cluster.shell import StepFailed

__all__ = ["refusal", "terminate"]

EXIT_MS = 10_000
COMMIT_S = 2
"""How long to wait for a commit in progress. A busy session spends much of its time in one."""
# The wait event is read immediately before the signal. A backend that flushes WAL may be flushing its commit record,
# and would then skip the wait for a standby.
TERMINATE = """
DO $$
DECLARE
  found_now record;
  outcome text;
  deadline timestamptz := clock_timestamp() + interval '{commit_s} s';
BEGIN
  LOOP
    PERFORM pg_stat_clear_snapshot();
    SELECT * INTO found_now FROM pg_stat_get_activity({pid}) WHERE backend_start = {started};
    outcome := CASE
      WHEN pg_is_in_recovery() <> {is_standby} OR {epoch_now} <> {epoch} THEN 'failover'
      WHEN found_now.pid IS NULL THEN 'closed'
      WHEN {is_shared} AND found_now.xact_start IS DISTINCT FROM {transaction_started} THEN 'reused'
      WHEN found_now.wait_event = 'SyncRep' THEN 'unreplicated'
      WHEN lower(found_now.wait_event) IN ('walwrite', 'walsync') THEN 'flushing' END;
    IF outcome IS NULL THEN
      PERFORM pg_terminate_backend({pid}, {exit_ms});
      PERFORM pg_stat_clear_snapshot();
      outcome := CASE WHEN EXISTS (SELECT FROM pg_stat_get_activity({pid}) WHERE backend_start = {started})
        THEN 'exiting' ELSE 'terminated' END;
    END IF;
    EXIT WHEN outcome NOT IN ('unreplicated', 'flushing') OR clock_timestamp() > deadline;
    PERFORM pg_sleep(0.005);
  END LOOP;
  PERFORM set_config('on_call.outcome', outcome, false);
END $$;
SELECT to_json(current_setting('on_call.outcome'));
"""
UNREPLICATED = (
    "its commit waits for a standby's acknowledgement. Terminating it would make rows visible that no standby has, "
    "and a failover would then lose them. Bring a standby back, and the commit completes"
)
NOT_TERMINATED = {
    "failover": "a failover or switchover has happened meanwhile",
    "closed": "it has closed meanwhile",
    "reused": "its transaction has changed meanwhile, so the pooler may have given the connection to another client",
    "unreplicated": UNREPLICATED,
    "flushing": "it is flushing WAL, perhaps of a commit that no standby has yet; run the command again",
}


def refusal(session: Session) -> str | None:
    """Return why a session must not be terminated, or None if it may be."""
    if session.backend_type != CLIENT:
        return f"it is one of PostgreSQL's own processes ({session.backend_type})"
    if session.is_platform:
        return "it is one of kube-flask's own sessions, which replication, failover and backups need"
    # A commit that has only just begun to wait is normal. `terminate` lets it complete.
    if session.wait_event == "SyncRep" and (session.state_s or 0) > COMMIT_S:
        return UNREPLICATED
    return None


def terminate(instance: Instance, session: Session) -> None:
    """Terminate the session if it is still the one that was shown, and check that it is gone. Raises StepFailed."""
    script = TERMINATE.format(
        pid=int(session.pid),
        started=_timestamp(session.started),
        is_standby=bool(instance.is_standby),
        epoch_now=EPOCH,
        epoch=int(instance.epoch),
        is_shared=session.origin.via in ("PgBouncer", "pooler"),
        transaction_started=_timestamp(session.transaction_started),
        commit_s=COMMIT_S,
        exit_ms=EXIT_MS,
    )
    name = f"session {session.pid} on {instance.name}"
    try:
        outcome, _ = query(instance.login, script)
    except StepFailed as failure:
        raise StepFailed(f"it is unknown whether {name} was terminated: {failure}") from failure
    if outcome == "exiting":
        raise StepFailed(
            f"{name} was signalled, but has not exited within {EXIT_MS // 1000} s; it may be waiting for the disk. "
            "Do not use kill -9, which stops the whole instance"
        )
    if outcome != "terminated":
        raise StepFailed(f"{name} was not terminated: {NOT_TERMINATED[outcome]}")


def _timestamp(text: str | None) -> str:
    return f"'{datetime.fromisoformat(text).isoformat()}'::timestamptz" if text else "NULL"
