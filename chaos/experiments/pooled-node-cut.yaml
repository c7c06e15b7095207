name: pooled-node-cut
promise: "The primary's node may be cut off under clients of the pooled address: they go on with its successor and nothing acknowledged is lost."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: node-cut, on: primary, hold_s: 20}
bounds: {write_gap: cut_off, redundancy: healthy, deposed: fenced}
