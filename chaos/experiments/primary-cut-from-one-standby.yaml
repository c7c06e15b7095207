name: primary-cut-from-one-standby
promise: "A primary that is partitioned from one standby continues with the other."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: members-cut, on: primary<>other-standby, hold_s: 30}
bounds: {write_gap: spared, read_gap: spared, redundancy: healthy, removals: 0}
targets:
  write_gap.pgpool: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  write_gap.direct: {must: {p50: 1, p95: 2}, aim: {p50: 0.5, p95: 1}}
  read_gap.pgpool-read: {must: {p50: 2, p95: 2}, aim: {p50: 1, p95: 1}}
