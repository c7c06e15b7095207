name: power-cut
promise: "If all instances lose power and their unflushed writes at once, a primary returns automatically and no acknowledged write is lost."
workloads: {pgpool: 10, pgpool-session: 10, direct: 5, direct-session: 10, probe: 5}
steady_s: 5
faults:
  - {kind: power-cut, on: all, hold_s: 1}
bounds: {write_gap: cut_off, redundancy: healthy}
