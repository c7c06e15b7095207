name: saturated-pod-lost
promise: "If the primary's pod is killed while 64 pgbench clients saturate the servers, failover takes at most twice the usual target."
workloads: {pgpool: 5, pgpool-session: 1, direct: 5, direct-session: 1, todos: 1, probe: 2}
crowd: {clients: 64, through: direct, turns: [tpc-b]}
steady_s: 15
faults:
  - {kind: pod-lost, on: primary}
bounds: {write_gap: cut_off, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 8, p95: 12}}
  write_gap.direct: {must: {p50: 8, p95: 12}}
