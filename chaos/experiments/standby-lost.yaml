name: standby-lost
promise: "If a standby's pod is killed, clients are interrupted only briefly."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 5, direct: 10, direct-session: 2, todos: 2, todos-read: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: standby}
bounds: {write_gap: spared, read_gap: spared, redundancy: healthy}
targets:
  write_gap.pgpool: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  write_gap.direct: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 2}, aim: {p50: 1, p95: 1}}
