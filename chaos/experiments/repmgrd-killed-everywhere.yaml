name: repmgrd-killed-everywhere
promise: "Failover succeeds even if every repmgrd is killed together with the primary."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: repmgrd-killed, on: all}
  - {kind: pod-lost, on: primary, after_s: 0.5}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
