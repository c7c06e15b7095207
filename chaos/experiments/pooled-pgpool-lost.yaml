name: pooled-pgpool-lost
promise: "If a pooler pod is killed, PgBouncer clients continue on another one after a brief interruption."
workloads: {pooled: 10, pooled-session: 5, direct: 2, probe: 5}
steady_s: 5
faults:
  - {kind: pgpool-pod-lost, on: pgpool-a}
bounds: {write_gap: spared, redundancy: healthy, failovers: 0}
