-- isolationtester checks whether a session is blocked by the process ID that it received at login. PgBouncer makes
-- that ID up. This replacement maps the ID's position in the list of all IDs to the session's name in the spec, and
-- finds the real backend by its application_name.
ALTER FUNCTION pg_catalog.pg_isolation_test_session_is_blocked RENAME TO backend_is_blocked;
CREATE FUNCTION pg_catalog.pg_isolation_test_session_is_blocked(client_pid int, client_pids int[]) RETURNS boolean
LANGUAGE sql BEGIN ATOMIC
  WITH spec AS (SELECT split_part(current_setting('application_name'), '/', 2) AS name),
  backends AS (
    SELECT pid, split_part(application_name, '/', 3) AS session FROM pg_stat_get_activity(NULL), spec
    WHERE split_part(application_name, '/', 2) = spec.name AND pid <> pg_backend_pid())
  SELECT coalesce(bool_or(backend_is_blocked(pid, ARRAY(SELECT pid FROM backends))), false) FROM backends, spec
  WHERE session = :'sessions'::jsonb -> spec.name ->> array_position(client_pids, client_pid) - 1;
END;
