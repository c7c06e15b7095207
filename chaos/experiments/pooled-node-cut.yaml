name: pooled-node-cut
promise: "If the primary's node is cut off, PgBouncer clients continue on the new primary and no acknowledged write is lost."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: node-cut, on: primary, hold_s: 20}
bounds: {write_gap: cut_off, redundancy: healthy, deposed: fenced}
