name: primary-disk-failed
promise: "A primary whose disk returns I/O errors is replaced, and no acknowledged write is lost."
workloads: {pgpool: 10, pooled: 5, direct: 5, probe: 5}
steady_s: 5
faults:
  - {kind: disk-failed, on: primary, hold_s: 15}
bounds: {failovers: 1, write_gap: promoted, redundancy: healthy}
