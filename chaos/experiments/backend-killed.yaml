name: backend-killed
promise: "If a backend process on the primary is killed, no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: backend-killed, on: primary}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
