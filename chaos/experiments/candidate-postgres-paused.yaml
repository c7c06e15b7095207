name: candidate-postgres-paused
promise: "Failover succeeds even if the preferred standby's PostgreSQL freezes until the election is over."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: postgres-paused, on: candidate, hold_s: 30}
  - {kind: pod-lost, on: primary, after_s: 3}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
