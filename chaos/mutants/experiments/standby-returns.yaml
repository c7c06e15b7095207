name: standby-returns
promise: "While a standby is down no other instance can be evicted, and the poolers use it again when it returns."
workloads: {pgpool: 10, direct: 5}
steady_s: 3
faults:
  - {kind: pod-lost, on: standby}
bounds: {write_gap: promoted}
