name: writers-ask-again
promise: "A todo that is resent with the same idempotency key after a timeout is stored once."
workloads: {todos-keyed: 10}
steady_s: 3
# Commits wait for a standby for longer than the client's timeout, so the client retries. A failover would be too quick.
faults:
  - {kind: replication-cut, on: primary<>standbys, hold_s: 5}
