"""Terminates exactly one session, unless it is the platform's own."""

from datetime import datetime

from kube_flask.base.shell import StepFailed
from kube_flask.installation.activity import CLIENT, Session
from kube_flask.installation.instances import EPOCH, Instance
from kube_flask.installation.superuser import query

__all__ = ["refusal", "terminate"]

EXIT_MS = 10_000
COMMIT_MS = 1000
"""How long to wait for a commit's acknowledgement. A busy session spends much of its time in such a wait."""
TERMINATE = """
DO $$
DECLARE
  found_now record;
  outcome text;
  signalled timestamptz;
  is_unprotected bool := NOT pg_is_in_recovery() AND current_setting('shared_preload_libraries') !~ 'kube_flask';
BEGIN
  SELECT * INTO found_now FROM pg_stat_get_activity({pid}) WHERE backend_start = {started};
  outcome := CASE
    WHEN pg_is_in_recovery() <> {is_standby} OR {epoch_now} <> {epoch} THEN 'failover'
    WHEN found_now.pid IS NULL THEN 'closed'
    WHEN {is_shared} AND found_now.xact_start IS DISTINCT FROM {transaction_started} THEN 'reused'
    WHEN is_unprotected AND found_now.state NOT LIKE 'idle%' THEN 'unprotected' END;
  IF outcome IS NULL THEN
    PERFORM pg_terminate_backend({pid});
    signalled := clock_timestamp();
    WHILE outcome IS NULL LOOP
      PERFORM pg_sleep(0.02), pg_stat_clear_snapshot();
      SELECT * INTO found_now FROM pg_stat_get_activity({pid}) WHERE backend_start = {started};
      outcome := CASE
        WHEN found_now.pid IS NULL THEN 'terminated'
        WHEN found_now.wait_event = 'SyncRep' AND clock_timestamp() > signalled + '{commit_ms} ms' THEN 'committing'
        WHEN clock_timestamp() > signalled + '{exit_ms} ms' THEN 'exiting' END;
    END LOOP;
  END IF;
  PERFORM set_config('on_call.outcome', outcome, false);
END $$;
SELECT to_json(current_setting('on_call.outcome'));
"""
NOT_TERMINATED = {
    "failover": "a failover or switchover has happened meanwhile",
    "closed": "it has closed meanwhile",
    "reused": "its transaction has changed meanwhile, so the pooler may have given the connection to another client",
    "unprotected": "it runs a statement, and this instance lacks the library that keeps a terminated commit hidden "
    "until a standby has it. Finish the upgrade, or use the command of the instance's release",
}
NOT_EXITED = {
    "committing": "its commit waits for a standby. Bring a standby back: the commit then completes, and the "
    "session exits",
    "exiting": "it may be waiting for the disk",
}


def refusal(session: Session) -> str | None:
    """Return why a session must not be terminated, or None if it may be."""
    if session.backend_type != CLIENT:
        return f"it is one of PostgreSQL's own processes ({session.backend_type})"
    if session.is_platform:
        return "it is one of kube-flask's own sessions, which replication, failover and backups need"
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
        commit_ms=COMMIT_MS,
        exit_ms=EXIT_MS,
    )
    name = f"session {session.pid} on {instance.name}"
    try:
        outcome, _ = query(instance.login, script)
    except StepFailed as failure:
        raise StepFailed(f"it is unknown whether {name} was terminated: {failure}") from failure
    if outcome in NOT_EXITED:
        raise StepFailed(
            f"{name} was signalled, but has not exited yet; {NOT_EXITED[outcome]}. "
            "Do not use kill -9, which stops the whole instance"
        )
    if outcome != "terminated":
        raise StepFailed(f"{name} was not terminated: {NOT_TERMINATED[outcome]}")


def _timestamp(text: str | None) -> str:
    return f"'{datetime.fromisoformat(text).isoformat()}'::timestamptz" if text else "NULL"
