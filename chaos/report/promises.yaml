# The guarantees in docs/reference/results.md, in order. An experiment's own file has its `promise` unless one is given here.
# measured: a test's figures in `release`, entered by hand. The page shows a test only if it has them.
- experiment: pod-lost
- experiment: node-killed
- experiment: node-cut
- experiment: drain
- experiment: postmaster-killed
- experiment: postmaster-paused
- experiment: postgres-paused
- experiment: agent-killed
- experiment: backend-killed
- experiment: standby-lost
- experiment: pgpool-lost
- experiment: primary-cut-from-standbys
- experiment: standbys-unheard
- experiment: two-faults
- experiment: node-killed-while-standby-cut
- experiment: soak
  promise: Up to three simultaneous random faults lose no acknowledged write.
- experiment: single-faults
  promise: Random faults, one at a time, lose no acknowledged write and need no manual repair.
- experiment: disks-slow
- experiment: standby-disks-slow
- experiment: primary-disk-stalled
- experiment: disks-stalled
- experiment: logins-slow
- experiment: api-server-stopped
- experiment: dns-stopped
- experiment: node-busy
- experiment: quiet
- promise: A failed primary rejoins as a standby by itself.
  tests: ["e2e/test_experiments.py"]
- promise: A primary that crashes while sending a WAL record does not block the election.
  tests: ["e2e/test_torn_record.py -m full"]
- promise: The cluster recovers by itself when all instances crash during an import.
  tests: ["e2e/test_blackout.py"]
- promise: A standby that is promoted by hand is stopped and rejoins as a standby.
  tests: ["e2e/test_promoted_by_hand.py"]
- promise: Reads go only to the standbys, and writes only to the primary.
  tests: ["e2e/test_routing.py"]
- promise: Scaling between three and five instances loses no acknowledged write, even if the primary is killed meanwhile.
  tests: ["e2e/test_scaling.py -m 'full or not full'"]
- promise: Scaling between three and five instances costs one switchover.
  tests: ["e2e/test_scaling.py -m full -k ten_changes"]
  release: 0.12.0
  measured: "Ten changes each way. Write downtime, median / max: 2.1 / 3.4 s growing, 3.0 / 5.4 s shrinking; up to 9.8 s with the CPU 96 % busy. The changes take 31 and 25 s"
- promise: PgBouncer sessions survive a drain of the primary's node, unless their pooler pod is on it.
  tests: ["e2e/test_switchover.py -m full -k documented_clients"]
  release: 0.12.0
  measured: "20 drains, 200 sessions of psql, Django, SQLAlchemy, JDBC and Node: 0 errors in 22,553 transactions. Longest wait, median / p95: 0.8 / 1.1 s"
- promise: PgBouncer sessions survive a switchover, a PostgreSQL rollout and a parameter change.
  tests: ["e2e/test_switchover.py -m 'full or not full' -k \"without_client_errors or outlasts\""]
  release: 0.12.0
  measured: "One run each, 200 sessions: 0 errors in 3,658 transactions. Longest wait 0.8 s, or 2.6 s when a long transaction had to be terminated"
- promise: In a failover, PgBouncer clients do not queue behind connections to the failed primary.
  tests: ["e2e/test_switchover.py -m 'full or not full' -k \"lost_primary or node_that_is_cut_off\""]
  release: 0.12.0
  measured: "40 transactions/s. Pod killed, four runs: 2 to 4 errors, longest wait 1.1 s. Node cut off, one run: 25 errors, 2.9 s"
- promise: Two pooler pods hold 5,000 PgBouncer clients, 50 of them active.
  tests: ["e2e/test_many_clients.py -m full"]
  release: 0.12.0
  measured: "14 MB per PgBouncer (12 MB idle). Latency at 100 writes/s, median / p95: 2.3 / 8.4 ms direct, 2.8 / 9.8 ms on 5432, 3.6 / 13.4 ms on 6432; the pooler pods use 0.10, 0.14 and 0.17 of a core"
- promise: A drained pooler pod closes its PgBouncer sessions between transactions.
  tests: ["e2e/test_switchover.py -m full -k drained_pooler"]
  release: 0.12.0
  measured: "One run: one error in each of 10 plain sessions; none with `pool_pre_ping` (wait up to 0.9 s) or on the other pod"
- promise: PostgreSQL's regression and isolation tests pass, directly and through the poolers.
  tests: ["e2e/test_regression.py -m full"]
  release: 0.12.0
  measured: "Direct and on 5432: 228 of 229 and 128 of 128 (one needs a locale alias). On 6432, tests without session state: 69 of 70 and 82 of 82 (one needs login triggers)"
- promise: Disabling any of the six PgBouncer safeguards makes a test fail.
  tests: ["e2e/test_pooled_safeguards.py -m full"]
- promise: All internal database sessions are encrypted, and a running cluster can switch to requiring TLS.
  tests: ["e2e/test_tls.py -m 'full or not full' -k \"in_clear or require\""]
- promise: All components present your own certificate, and keep it if an invalid one replaces it.
  tests: ["e2e/test_tls.py -m full -k your_own"]
- promise: With TLS required, clients do not notice a renewed certificate or a new CA.
  tests: ["e2e/test_tls.py -m full -k hour"]
  release: 0.12.0
  measured: "12 certificates and a new CA in one hour: 0 errors in 14,546 writes, longest wait 0.3 s"
- promise: Network policies admit only the named clients, and do not affect failover.
  tests: ["e2e/test_network_policies.py -m full"]
- promise: Rotating passwords and tokens causes no failed login, even during a failover.
  tests: ["e2e/test_rotation.py -m full"]
- promise: Applying the manifests twice changes nothing.
  tests: ["e2e/test_deploy.py"]
- promise: No HTTP request fails during a drain, a rollout, or the loss of a postmaster, database pod or pooler pod.
  tests: ["e2e/test_requests.py -m full"]
  release: 0.12.0
  measured: "0 of 4,771 failed at 20 writes/s. Write downtime 0.2 to 1.7 s, slowest request 2.0 s"
- promise: A request that is retried with its idempotency key takes effect once, when a todo pod or its node fails.
  tests: ["e2e/test_requests.py -m full -k 'served_once or node_is_lost'"]
  release: 0.12.0
  measured: "Pod: 201 of 201, slowest request 0.57 s. Node: 778 of 778, slowest request 13.2 s"
- promise: Under overload, excess HTTP requests get an immediate 503 with `Retry-After`, and the others succeed.
  tests: ["e2e/test_requests.py -m full -k refused"]
  release: 0.12.0
  measured: "468 served, 631 refused within 0.12 s"
- promise: HTTP clients read their own writes, even during faults. Without faults, standbys serve 99 % of reads.
  tests: ["e2e/test_read_your_writes.py -m 'full or not full' -k 'not 100000'"]
  release: 0.12.0
  measured: "0 of 45,125 reads were stale"
- promise: The todo application uses at most 40 % more CPU per request than plain Flask.
  tests: ["e2e/test_cost.py -m full"]
  release: 0.12.0
  measured: "2.7 against 2.3 ms; 279 against 321 requests/s"
- promise: Idle database and pooler pods still use CPU.
  tests: ["e2e/test_idle_cost.py -m full"]
  release: 0.13.0
  measured: "Together 0.093 to 0.169 of a core, as the machine's speed varied twofold, and 0.209 with 100 databases. The pods wake about 500 times a second for polls and probes"
- promise: Point-in-time recovery works across failovers, in place and into a new cluster.
  tests: ["e2e/test_restore.py -m full"]
