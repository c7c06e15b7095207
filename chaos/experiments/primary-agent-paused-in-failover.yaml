name: primary-agent-paused-in-failover
promise: "If the primary's agent hangs while its PostgreSQL dies, the instance rejoins as a standby when the agent resumes."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: agent-paused, on: primary, hold_s: 20}
  - {kind: postmaster-killed, on: primary, after_s: 3}
# The pause must end within 25 s, or Kubernetes kills the container because its agent does not answer.
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy}
