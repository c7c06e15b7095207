name: standbys-unheard
promise: "A primary that receives no packets from its standbys acknowledges no write that they lack."
workloads: {pgpool: 20, pgpool-session: 2, pgpool-read: 2, direct: 5, direct-session: 2, todos: 2, todos-read: 1, probe: 5}
steady_s: 5
faults:
  - {kind: members-cut, on: standbys>primary, hold_s: 30}
bounds: {write_gap: cut_off, read_gap: cut_off, redundancy: healthy, deposed: fenced}
