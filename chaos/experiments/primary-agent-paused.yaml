name: primary-agent-paused
promise: "If the primary's agent hangs and later resumes, no acknowledged write is lost, with or without a failover."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: agent-paused, on: primary, hold_s: 20}
# A watchdog process stops PostgreSQL when its agent hangs (ha/failover/watchdog.py).
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
