name: api-server-stopped-in-failover
promise: "Automatic failover works without the Kubernetes API."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: node-cut, on: primary, hold_s: 40}
  - {kind: api-server-stopped, on: cluster, after_s: 1.5, hold_s: 25}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
