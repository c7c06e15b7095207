name: node-paused
promise: "If the primary's node freezes, a standby takes over, and the old primary steps down when the node resumes."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: node-paused, on: primary, hold_s: 40}
# A frozen primary cannot fence itself, so the `deposed` bound counts from when its node resumes.
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
targets:
  write_gap.pgpool: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
  write_gap.direct: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
  read_gap.pgpool-read: {must: {p50: 9, p95: 13}, aim: {p50: 5, p95: 8}}
