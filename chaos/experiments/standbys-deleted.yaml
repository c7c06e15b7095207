name: standbys-deleted
promise: "If both standby pods are deleted at once, there is no failover, and writes wait for one standby to return."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-deleted, on: standbys}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy}
