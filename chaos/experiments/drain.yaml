name: drain
promise: "Draining the primary's node causes only a switchover, and the PodDisruptionBudget refuses a second eviction."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 10, direct: 10, direct-session: 2, todos: 2, todos-read: 2, probe: 5}
steady_s: 5
faults:
  - {kind: node-drained, on: primary, hold_s: 12}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
  write_gap.direct: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
