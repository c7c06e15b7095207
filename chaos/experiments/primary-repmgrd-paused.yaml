name: primary-repmgrd-paused
promise: "If repmgrd hangs on the primary while its PostgreSQL dies, writes resume within seconds."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: repmgrd-paused, on: primary, hold_s: 30}
  - {kind: postmaster-killed, on: primary, after_s: 3}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
