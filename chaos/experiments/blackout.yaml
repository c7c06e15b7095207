name: blackout
promise: "If all PostgreSQL pods are killed at once in the middle of transactions, a primary returns automatically and no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
load: savepoints                # or transaction, prepared, ddl, clone
steady_s: 5
faults:
  - {kind: pod-lost, on: all}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy}
