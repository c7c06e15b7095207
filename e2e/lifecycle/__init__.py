"""The life-cycle test: seeded sequences of operations on an installation, judged by a ledger outside the product.

`python -m e2e.lifecycle --help` shows how to run it. sequences.py lists the steps, and checks.py has the four rules.

The agents, the `ha` commands, `kube-flask site`, PostgreSQL, repmgr, pgBackRest and the S3 server are the real ones.
They run in one container without a network. Each instance has its own PID, mount and network namespaces in it.

What differs from production:

- There is no Kubernetes. The API server never answers, host names are static, and a killed pod keeps its address.
  `kube-flask site` gets a stand-in for kubectl. The test writes ha.json itself.
- There are no poolers. A stand-in answers for their agents, and the client connects to the primary directly.
- The client uses no TLS. Volumes and the bucket are in memory, so a kill loses nothing that was written.
- WAL segments have 1 MB, and pauses and back-offs are shorter (scaled_down.py). The timeouts of failure detection and
  elections are unchanged. All programs have the same CPU priority. Backups are not block incremental.
- The periodic tasks that guard against heavy queries, dead clients and corrupt pages do not run.
- An unreachable bucket answers 403 at once, instead of timing out.
- Outside the aged shape (aged/), no backup gets a day old. So the step `expiry` runs `pgbackrest expire` with the
  primary's configuration.

A seed fixes the steps but not their timing, so a failure that depends on a race may need several replays.
"""
