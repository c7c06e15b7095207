name: postmaster-killed
promise: "If the primary's postmaster is killed while its container keeps running, writes resume within seconds."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 5, direct: 10, direct-session: 2, todos: 2, todos-read: 2, probe: 5}
steady_s: 5
faults:
  - {kind: postmaster-killed, on: primary}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 3, p95: 4}, aim: {p50: 1.5, p95: 2}}
  write_gap.direct: {must: {p50: 3, p95: 4}, aim: {p50: 1.5, p95: 2}}
  read_gap.pgpool-read: {must: {p50: 3, p95: 4}, aim: {p50: 1.5, p95: 2}}
