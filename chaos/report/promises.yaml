# What users may rely on, in the order of docs/reference/results.md. An experiment's promise stands in its own file.
# lose: what one loses in it, for README's headline rows. measured: what a test measured in that release, as it leaves no line.
- experiment: pod-lost
  lose: the primary's pod
- experiment: node-killed
  lose: the primary's Kubernetes node
- experiment: node-cut
  lose: the network of that node
- experiment: drain
  lose: that node, by a planned drain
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
  promise: Random faults, up to three at once, cost time but never an acknowledged write.
- experiment: single-faults
  promise: One random fault after the other, each kind equally often, costs time but never an acknowledged write or manual work.
- experiment: disks-slow
- experiment: primary-disk-stalled
- experiment: disks-stalled
- experiment: api-server-stopped
- experiment: dns-stopped
- experiment: node-busy
- experiment: quiet
- promise: The old primary returns by itself as a standby, and there is one primary.
  tests: [e2e/test_experiments.py]
- promise: A primary that dies while it sends a record leaves no candidate without a vote.
  tests: [e2e/test_torn_record.py]
- promise: All PostgreSQL nodes may be lost at once in the middle of an import, and there is a primary again by itself.
  tests: [e2e/test_blackout.py]
- promise: A standby that is promoted by hand does not become the primary, and returns as a standby.
  tests: [e2e/test_promoted_by_hand.py]
- promise: Reads go to both standbys and never to the primary, writes only to the primary.
  tests: [e2e/test_routing.py]
- promise: Three members become five, and three again, by an apply. No acknowledged write is lost, also when the primary is killed meanwhile.
  tests: [e2e/test_scaling.py -m 'full or not full']
- promise: Writers wait for one handover when three members become five, or five three.
  tests: [e2e/test_scaling.py -m full -k ten_changes]
  release: 0.12.0
  measured: "Ten changes each way, nothing lost. Longest pause, median / max: 2.1 / 3.4 s growing, 3.0 / 5.4 s shrinking; no other pause above 1.3 s. A change takes 31 and 25 s. In a second series the cores were up to 96 % busy, and a pause up to 9.8 s"
- promise: Open sessions at `pgpool:6432` get no error when the primary's node is drained, unless their own pool is on it.
  tests: [e2e/test_planned_handover.py -m full -k documented_clients]
  release: 0.12.0
  measured: "20 drains of a node without a pool, 200 sessions of psql, Django, SQLAlchemy, JDBC and Node: 0 errors in 22,553 transactions. Longest wait in a drain, median / p95: 0.8 / 1.1 s"
- promise: Open sessions at `pgpool:6432` get no error in a switchover, a rollout of the servers or a changed parameter.
  tests: [e2e/test_planned_handover.py -m 'full or not full' -k "nobody_notices or outlasts"]
  release: 0.12.0
  measured: "One run each, 200 sessions and a login a second: 0 errors in 3,658 transactions, longest wait 0.8 s. Beside a transaction that is cut off in the end, 2.6 s"
- promise: When the primary is lost, nobody at `pgpool:6432` waits behind connections to it.
  tests: [e2e/test_planned_handover.py -m 'full or not full' -k "lost_primary or node_that_is_cut_off"]
  release: 0.12.0
  measured: "40 transactions a second. Its pod lost, four runs: 2 to 4 errors, nobody turned away by the pool, longest wait 1.1 s. Its node cut off, one run: 25 errors, 2.9 s"
- promise: Two pools hold 5,000 open clients at `pgpool:6432` while 50 work.
  tests: [e2e/test_many_clients.py -m full]
  release: 0.12.0
  measured: "Each PgBouncer has 14 MB instead of 12. A write at 100 a second, median / p95: direct 2.3 / 8.4 ms, at 5432 2.8 / 9.8 ms, at 6432 3.6 / 13.4 ms. The pools' pods take 0.10, 0.14 and 0.17 of a core"
- promise: A pool whose node is drained ends its sessions at `pgpool:6432` between two transactions.
  tests: [e2e/test_planned_handover.py -m full -k pool_that_is_drained]
  release: 0.12.0
  measured: "One run: each of 10 plain sessions got one error, SQLAlchemy with `pool_pre_ping` none and waited up to 0.9 s, the other pool's 100 sessions none"
- promise: PostgreSQL's own regression and isolation tests pass, at the primary and through the pools.
  tests: [e2e/test_regression.py -m full]
  release: 0.12.0
  measured: "Directly and at 5432: 228 of 229 and 128 of 128; one names a locale without its encoding. At 6432, of those that keep nothing in their session: 69 of 70 and 82 of 82; one counts on login triggers"
- promise: Each of six safeguards of `pgpool:6432` is needed, and a test goes red without it.
  tests: [e2e/test_pooled_safeguards.py -m full]
- promise: No session between the platform's parts is in clear text, and a running platform comes to require TLS by an apply.
  tests: [e2e/test_tls.py -m 'full or not full' -k "in_clear or require"]
- promise: All parts show a certificate of your own, and keep it when a wrong one takes its place.
  tests: [e2e/test_tls.py -m full -k your_own]
- promise: No client notices a renewed certificate or a new authority, where TLS is required.
  tests: [e2e/test_tls.py -m full -k hour]
  release: 0.12.0
  measured: "An hour with certificates of ten minutes, 12 of them, and a new authority: 0 errors in 14,546 writes, by open sessions and by logins that check the certificate. Longest wait 0.3 s"
- promise: With network policies only who is named reaches a port, and a failover is as ever.
  tests: [e2e/test_network_policies.py -m full]
- promise: Passwords and tokens change, and no pod logs a refused login for it, also with a failover in the middle.
  tests: [e2e/test_rotation.py -m full]
- promise: Applying the manifests twice changes nothing.
  tests: [e2e/test_deploy.py]
- promise: No HTTP request fails when the primary's pod, its postmaster, a standby or a pgpool is lost, its node is drained, or everything is rolled out.
  tests: ["e2e/test_requests.py -m full"]
  release: 0.12.0
  measured: 0 of 4,771 requests failed at 20 writes/s. Writes paused for 0.2 to 1.7 s, the longest request took 2.0 s
- promise: Who sends an HTTP request again with its key, because the application's pod was lost, has it done once.
  tests: ["e2e/test_requests.py -m full -k served_once"]
  release: 0.12.0
  measured: 201 of 201. Writes paused for 0.41 s, the longest request took 0.57 s
- promise: The same when a Kubernetes node was lost with one of its pods. Half of all new connections go there until Kubernetes notices, which takes it 40 s or more.
  tests: ["e2e/test_requests.py -m full -k node_is_lost"]
  release: 0.12.0
  measured: 778 of 778. Writes paused for 1.7 s, the longest request took 13.2 s
- promise: Who sends more HTTP requests than the database can serve has the rest refused at once, with a time to come again, and all others served.
  tests: ["e2e/test_requests.py -m full -k refused"]
  release: 0.12.0
  measured: 468 served, 631 refused within 0.12 s
- promise: Who writes over HTTP is shown it by the next read, also during faults; without them standbys give 99 % of the answers.
  tests: ["e2e/test_own_writes.py -m 'full or not full' -k 'not 100000'"]
  release: 0.12.0
  measured: 0 of 45,125 reads were stale
- promise: All that takes at most 40 % more processor time for a request than a plain Flask application on the same server does.
  tests: [e2e/test_cost.py -m full]
  release: 0.12.0
  measured: 2.7 instead of 2.3 ms; 279 instead of 321 requests/s
- promise: The database and pooler pods of an idle platform take at most 0.1 of a core.
  tests: [e2e/test_idle_cost.py -m full]
  release: 0.13.0
  measured: "0.093 by the pods' cgroups, over a minute. Not measured with 100 databases, for which the test has the same bound"
- promise: Any moment can be restored, beside the running cluster and in place, whoever was primary before and after it.
  tests: [e2e/test_restore.py -m full]
