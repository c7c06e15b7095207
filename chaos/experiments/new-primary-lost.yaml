name: new-primary-lost
promise: "If a new primary is killed right after its promotion, no write acknowledged by either primary is lost."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: pod-lost, on: primary}
  # `primary` is resolved at injection time. The first primary is gone, so this step waits for its successor.
  - {kind: pod-lost, on: primary, after_s: 2}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
