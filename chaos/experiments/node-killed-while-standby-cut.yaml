name: node-killed-while-standby-cut
promise: "If the primary's node dies while a standby is cut off, failover takes longer but no acknowledged write is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: node-cut, on: standby, hold_s: 30}
  - {kind: node-killed, on: primary, after_s: 5, hold_s: 20}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
