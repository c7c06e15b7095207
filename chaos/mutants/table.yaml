# Each mutant disables one safety mechanism, and names the experiment and the checker that must detect it.
#
# safety       the mechanism that is disabled
# how          how it is disabled, for the progress output
# change       patches of the rendered manifests by KIND/NAME, merged as by `kubectl patch`. The keys `agents/postgres`
#              and `agents/pgpool` patch the agents' settings (ha.json), which include the failpoints
# beside       patches for both the mutant and its control run: they widen a race or disable a redundant mechanism
# experiment   a file in chaos/mutants/experiments
# red          the checker that must fail
# implied      checkers that may fail too, because they see the same damage
# at_rest      checkers that may fail even without a fault, because they see the changed configuration
# one_worker   deploy it while only the first worker node is schedulable
# archives     it needs backups to be enabled
# ci           `kube-flask chaos mutants --ci` runs it

async:
  safety: synchronous replication
  how: "failpoint sync-off: synchronous_standby_names is empty, while elections still assume one synchronous standby"
  # `sync_standbys: 0` would not do: an election would then need all instances, and so wait for the old primary.
  change: {agents/postgres: {failpoints: {sync-off: true}}}
  experiment: primary-lost-while-unheard
  red: lost
  # Writes missing on the new primary are lost once the instance that acknowledged them has rejoined.
  implied: [outside-newest-history, shown-then-lost]
  ci: true

module-off:
  safety: keeping a cancelled commit waiting for its standby
  how: "failpoint module-off: without the preload module, a cancel ends the wait and the commit reports success"
  change: {agents/postgres: {failpoints: {module-off: true}}}
  experiment: commits-cancelled
  red: lost
  implied: [outside-newest-history, shown-then-lost]

gate-open:
  safety: the election quorum
  how: "failpoint gate-open: an instance is promoted regardless of which instances voted and how much WAL they have"
  change: {agents/postgres: {failpoints: {gate-open: true}}}
  experiment: standby-parted-from-primary
  red: lost
  implied: [outside-newest-history, shown-then-lost]

promise-volatile:
  safety: persisting a vote on disk
  # The voter restarts between its vote and the promotion, forgets the vote, and follows the old primary. That primary
  # then acknowledges writes which the winner does not have. A voter that remembers its vote would not follow it.
  how: "failpoint promise-volatile: a restarted agent forgets its vote; also 15 s between vote and promotion, and no
    fencing"
  change: {agents/postgres: {failpoints: {promise-volatile: true}}}
  # The delay opens a window in which the voter can acknowledge the old primary's WAL. Fencing is off, for the control
  # too, because it would stop the old primary within that window.
  beside: {agents/postgres: {failpoints: {hold-before-promote: 15, fence-off: true}}}
  experiment: standby-restarted-in-a-vote
  red: lost
  implied: [outside-newest-history, shown-then-lost]

lock-off:
  safety: the lock that serialises an instance's decisions
  # A standby decides to follow the old primary, and votes for another instance before it has stored that decision. The
  # older decision then overwrites the vote, and the standby acknowledges the old primary's WAL. With the lock, the vote
  # request waits and is refused.
  how: "failpoint lock-off: a vote does not wait for another decision; also 10 s between deciding to follow and storing
    it, and no fencing"
  change: {agents/postgres: {failpoints: {lock-off: true}}}
  # The delay widens the race. Fencing is off because it would stop the old primary before the race ends.
  beside: {agents/postgres: {failpoints: {hold-before-follow: 10, fence-off: true}}}
  experiment: standby-asked-while-it-joins
  red: lost
  # The standby has WAL that the winner lacks, so it cannot stream from the winner until it is re-cloned.
  implied: [outside-newest-history, shown-then-lost, redundancy, stale-read]

lineage-off:
  safety: comparing WAL positions by epoch before LSN
  # Two voters are left: the old primary with 32 MB of unacknowledged WAL, and a standby with all that the newer primary
  # acknowledged. Compared by LSN alone the old primary wins. Compared by epoch (election number) the standby wins.
  how: "failpoint lineage-off: votes compare only LSNs; also, a primary without a synchronous standby runs two WAL
    segments ahead"
  change: {agents/postgres: {failpoints: {lineage-off: true}}}
  beside: {agents/postgres: {failpoints: {long-branch: true}}}
  experiment: longer-branch-returns
  red: lost
  implied: [outside-newest-history, shown-then-lost]

fence-off:
  safety: self-fencing of an isolated primary
  # The election quorum still prevents data loss, but clients read stale rows from the old primary.
  how: "failpoint fence-off: a primary keeps running until it learns of a newer one"
  change: {agents/postgres: {failpoints: {fence-off: true}}}
  experiment: primary-deposed-while-cut
  red: deposed-answer
  ci: true

reconciler-off:
  safety: the pooler agent's reconciliation of pgpool's backends
  how: "failpoint reconciler-off: the agent observes the instances but changes nothing in pgpool"
  change: {agents/pgpool: {failpoints: {reconciler-off: true}}}
  # Nothing else detaches a failed primary, so writes through pgpool never reach its successor.
  experiment: primary-lost
  red: write-gap
  implied: [health]

pdb-selector-wrong:
  safety: the PodDisruptionBudget of the PostgreSQL pods
  how: its selector matches no pod
  change: {PodDisruptionBudget/postgres: {spec: {selector: {matchLabels: {app.kubernetes.io/name: postgresql}}}}}
  experiment: standby-returns
  red: eviction
  at_rest: [budget]
  ci: true

anti-affinity-off:
  safety: pgpool's anti-affinity
  how: no anti-affinity or topology spread, and rolled out while only one worker node is schedulable
  change: {Deployment/pgpool: {spec: {template: {spec: {affinity: null, topologySpreadConstraints: null}}}}}
  experiment: pool-node-killed
  red: write-gap
  one_worker: true

removal-off:
  safety: removing unreachable pods from their Services
  how: "failpoint removal-off: a pod on a dead node gets connections until Kubernetes notices"
  change: {agents/postgres: {failpoints: {removal-off: true}}}
  experiment: pool-node-cut
  red: recovery

status-blind:
  safety: the status's check that a new client can log in and commit
  how: "failpoint status-blind: `ha status` judges only roles, replication and routing"
  change: {agents/postgres: {failpoints: {status-blind: true}}}
  experiment: logins-blocked
  red: false-healthy

key-off:
  safety: the demo application's idempotency keys
  how: TODO_KEYS_KEPT_H=0
  change:
    Deployment/todo:
      spec: {template: {spec: {containers: [{name: todo, env: [{name: TODO_KEYS_KEPT_H, value: "0"}]}]}}}
  experiment: writers-ask-again
  red: duplicated

token-off:
  safety: the demo application's read-your-writes check on standbys
  how: TODO_STALE_READS=1
  change:
    Deployment/todo:
      spec: {template: {spec: {containers: [{name: todo, env: [{name: TODO_STALE_READS, value: "1"}]}]}}}
  experiment: standby-behind-its-readers
  red: stale-read
  # A browser sees a todo on one standby and then misses it on another.
  implied: [non-monotonic-read]

archive-gate-open:
  safety: archiving only WAL that a standby has received
  # An isolated primary archives WAL that its successor does not have. The successor must then begin a new lineage, and
  # the time until its first backup cannot be restored.
  how: "failpoint archive-gate-open: WAL is archived before any standby has it; also, a primary without a synchronous
    standby runs two WAL segments ahead, and no fencing"
  change: {agents/postgres: {failpoints: {archive-gate-open: true}}}
  # Fencing is off, for the control too, because it would stop the old primary before it has archived those segments.
  beside: {agents/postgres: {failpoints: {long-branch: true, fence-off: true}}}
  experiment: primary-archives-while-cut
  red: restored
  archives: true

archive-refill-off:
  safety: the new primary's archiving of WAL that its predecessor had not archived
  how: "failpoint archive-refill-off; also a new WAL segment every 10 s"
  change: {agents/postgres: {failpoints: {archive-refill-off: true}}}
  # Switch WAL segments this often, so that some are completed while the backup repository is down.
  beside: {agents/postgres: {backup: {lose_at_most_s: 10}}}
  experiment: primary-lost-while-archive-stopped
  red: restored
  archives: true

archive-slot-off:
  safety: the replication slot that retains unarchived WAL
  how: "failpoint archive-slot-off; also a new WAL segment every 10 s, a checkpoint every 30 s and a low wal_keep_size"
  change: {agents/postgres: {failpoints: {archive-slot-off: true}}}
  # With these, a checkpoint removes a segment at most about a minute after its first write, unless the slot retains it.
  beside:
    agents/postgres: {backup: {lose_at_most_s: 10}}
    ConfigMap/ha:
      data:
        parameters.json: '{"wal_keep_size": "32MB", "checkpoint_timeout": "30s", "checkpoint_completion_target": "0.1"}'
  experiment: checkpoint-while-archive-stopped
  red: restored
  archives: true

archive-holds-stop:
  safety: archiving by the agent, so that a primary's shutdown does not wait for it
  how: "failpoint archive-holds-stop: PostgreSQL archives WAL itself; also a new WAL segment every 10 s"
  change: {agents/postgres: {failpoints: {archive-holds-stop: true}}}
  # Switch WAL segments this often, so that some are completed while the backup repository is down.
  beside: {agents/postgres: {backup: {lose_at_most_s: 10}}}
  experiment: primary-deleted-while-archive-stopped
  red: write-gap
  archives: true

sync-of-three:
  safety: requiring two synchronous standbys after scaling from three to five instances
  how: "failpoint sync-of-three: one standby's acknowledgement still suffices, while elections assume two"
  change: {agents/postgres: {failpoints: {sync-of-three: true}}}
  experiment: two-of-five-cut-off
  red: lost
  implied: [outside-newest-history, shown-then-lost]

newcomers-confirm:
  safety: accepting acknowledgements only from voting instances
  how: "failpoint newcomers-confirm: synchronous_standby_names also lists instances that have no vote yet"
  change: {agents/postgres: {failpoints: {newcomers-confirm: true}}}
  experiment: primary-cut-off-with-newcomer
  red: lost
  implied: [outside-newest-history, shown-then-lost]
