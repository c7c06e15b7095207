name: standby-returns
promise: "While a standby is down no other instance can be evicted, and the poolers use it again when it returns."
workloads: {pgpool: 10, direct: 5}
steady_s: 3
faults:
  # The eviction checker needs three polls, 1 s apart, in which a pod is not Ready, and a lost pod can be back sooner.
  # This pod fails its readiness probe after 14 to 17 s, and would fail its liveness probe after 30 s.
  - {kind: agent-paused, on: standby, hold_s: 24}
  - {kind: pod-lost, on: standby, after_s: 28}
bounds: {write_gap: promoted}
