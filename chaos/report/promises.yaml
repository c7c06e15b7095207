# The guarantees in docs/reference/results.md, in order. `make prove` repeats the experiments that are listed here.
# An experiment's own file has its `promise` unless one is given here.
# measured: a test's figures in `release`, entered by hand.
- experiment: pod-lost
- experiment: node-killed
- experiment: node-cut
- experiment: drain
- experiment: postmaster-killed
- experiment: standby-lost
- experiment: pgpool-lost
- experiment: soak
  promise: Up to three simultaneous random faults lose no acknowledged write.
- promise: PgBouncer sessions survive a drain of the primary's node, unless their pooler pod is on it.
  tests: ["e2e/test_switchover.py -m full -k documented_clients"]
  release: "release 0.16.0, commit `cbae39e0` (AMD EPYC)"
  measured: "20 drains, 200 sessions of psql, Django, SQLAlchemy, JDBC and Node: 0 errors in 26,173 transactions. Longest wait per drain, median / p95 / maximum: 0.8 / 1.3 / 1.6 s. Outside the drains: 2.4 s"
- promise: PgBouncer sessions survive a switchover, and the PostgreSQL rollout for a changed parameter.
  tests: ["e2e/test_switchover.py -m 'full or not full' -k \"without_client_errors or outlasts\""]
  release: "release 0.16.0, commit `5ae935d5` (AMD EPYC)"
  measured: "One run each, 200 sessions: 0 errors. Longest wait 1.1 s, or 3.2 s when a long transaction had to be terminated"
- promise: In a failover, PgBouncer clients do not queue behind connections to the failed primary.
  tests: ["e2e/test_switchover.py -m 'full or not full' -k \"lost_primary or node_that_is_cut_off\""]
  release: "release 0.16.0, commit `5ae935d5` (AMD EPYC)"
  measured: "40 transactions/s. Pod killed, one run: 4 errors, longest wait 1.3 s. Node cut off, one run: 19 errors, 3.5 s"
- promise: Two pooler pods hold 5,000 PgBouncer clients, 50 of them active.
  tests: ["e2e/test_many_clients.py -m full"]
  release: "release 0.16.0, commit `63bd437c` (AMD EPYC)"
  measured: "12 MB per PgBouncer (10 MB idle)"
- promise: PostgreSQL's regression and isolation tests pass through the poolers.
  tests: ["e2e/test_regression.py -m full"]
  release: "release 0.16.0, commits `d6ba62b2` and `e43d66c9` (AMD EPYC)"
  measured: "On 5432: 228 of 229 and 128 of 128 (one needs a locale alias). On 6432, tests without session state: 68 of 70 and 82 of 82 (another needs login triggers). The agent may make a test's subscription synchronous, which is not counted"
