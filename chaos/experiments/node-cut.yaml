name: node-cut
promise: "If the primary's node is cut off from the network, the primary fences itself in time and a standby takes over."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 5, direct: 10, direct-session: 2, todos: 2, todos-read: 2, probe: 5}
steady_s: 5
faults:
  - {kind: node-cut, on: primary, hold_s: 20}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
  write_gap.direct: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
  read_gap.pgpool-read: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
