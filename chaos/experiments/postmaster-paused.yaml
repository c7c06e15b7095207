name: postmaster-paused
promise: "If the primary's postmaster hangs and later resumes, it acknowledges no write that the new primary lacks."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: postmaster-paused, on: primary, hold_s: 30}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
