name: standbys-restarted
promise: "If PostgreSQL is killed on both standbys at once, there is no failover, and writes wait for one standby to return."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: postmaster-killed, on: standbys}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy}
