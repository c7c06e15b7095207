name: api-server-stopped
promise: "An outage of the Kubernetes API does not affect clients."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: api-server-stopped, on: cluster, hold_s: 20}
bounds: {write_gap: spared, read_gap: spared, redundancy: healthy, failovers: 0, removals: 0}
targets:
  write_gap.pgpool: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  write_gap.direct: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 2}, aim: {p50: 1, p95: 1}}
