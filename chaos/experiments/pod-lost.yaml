name: pod-lost
promise: "If the primary's pod is killed, a standby takes over and no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 5, direct: 10, direct-session: 2, todos: 2, todos-read: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 4, p95: 6}, aim: {p50: 2, p95: 3}}
  write_gap.direct: {must: {p50: 4, p95: 6}, aim: {p50: 2, p95: 3}}
  read_gap.pgpool-read: {must: {p50: 4, p95: 6}, aim: {p50: 2, p95: 3}}
