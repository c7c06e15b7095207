name: pgpool-paused
promise: "If a pgpool process hangs, clients are interrupted only briefly."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pgpool-paused, on: pgpool-a, hold_s: 20}
# A client reopens a hung session. Until Kubernetes notices the hang, every other attempt reaches the same pgpool.
bounds: {write_gap: promoted, write_gap.direct: spared, write_gap.direct-session: spared, read_gap: promoted, redundancy: healthy, failovers: 0}
targets:
  write_gap.pgpool: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  write_gap.direct: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 2}, aim: {p50: 1, p95: 1}}
