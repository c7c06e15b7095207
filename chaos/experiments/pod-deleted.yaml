name: pod-deleted
promise: "If the primary's pod is deleted gracefully, it performs a switchover before it exits."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-deleted, on: primary}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
  write_gap.direct: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 3}, aim: {p50: 1, p95: 1.5}}
