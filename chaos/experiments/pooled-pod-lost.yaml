name: pooled-pod-lost
promise: "If the primary's pod is killed, PgBouncer clients continue on the new primary and no acknowledged write is lost."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: promoted, redundancy: healthy, deposed: fenced}
