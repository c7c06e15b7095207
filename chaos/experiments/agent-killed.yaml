name: agent-killed
promise: "If the primary's agent is killed, its pod exits and a standby takes over."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: agent-killed, on: primary}
bounds: {write_gap: promoted, read_gap: promoted, redundancy: healthy, deposed: fenced}
