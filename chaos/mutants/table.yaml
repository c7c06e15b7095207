# The mutants: each takes one safety away, and says which experiment and which checker must notice.
#
# change       what is taken away: patches of the rendered manifests by KIND/NAME, as `kubectl patch` merges them. Of
#              `agents/postgres` and `agents/pgpool` it is the agents' settings (ha.json), failpoints among them
# beside       changed too, and changed alike for the control: it takes away what would do the same job
# experiment   a file in chaos/mutants/experiments
# red          the checker that must notice; `implied` may go red too, because they see the same damage
# at_rest      checkers that see it in the state of the platform, before anything is broken
# one_worker   it is deployed while only the first worker takes new pods
# archives     it needs a platform with backups

async:
  safety: synchronous replication
  how: "failpoint sync-off: synchronous_standby_names is empty, while everybody still counts on k = 1"
  # Not `sync_standbys: 0`: the gate then demands all N members, so a promotion waits for the old primary.
  change: {agents/postgres: {failpoints: {sync-off: true}}}
  experiment: primary-lost-while-unheard
  red: lost
  # Writes that the newest primary does not have are lost once the member that acknowledged them has rejoined.
  implied: [outside-newest-history, shown-then-lost]
  ci: true

gate-open:
  safety: the vote as a whole
  how: "failpoint gate-open: a node is promoted whoever answered and whatever they hold"
  change: {agents/postgres: {failpoints: {gate-open: true}}}
  experiment: standby-parted-from-primary
  red: lost
  implied: [outside-newest-history]

promise-volatile:
  safety: the durable promise
  # The model's "a promise is not durable". The voter restarts between its vote and the promotion, remembers no vote, and
  # follows the old primary, which goes on acknowledging writes that the winner cannot have. One that remembers its vote
  # confirms nothing to the old primary.
  how: "failpoint promise-volatile: an agent that starts again has forgotten whom it voted for; beside it, 15 s between
    vote and promotion, and no fence"
  change: {agents/postgres: {failpoints: {promise-volatile: true}}}
  # A window in which the old primary may still be confirmed to. Its fence, which only bounds how long it answers, is off
  # for the control too: it would end the old primary before the window does.
  beside: {agents/postgres: {failpoints: {hold-before-promote: 15, fence-off: true}}}
  experiment: standby-restarted-in-a-vote
  red: lost
  implied: [outside-newest-history]

lock-off:
  safety: the lock under which a node takes its decisions
  # The model's "a vote is overwritten by an older decision". A standby decides to follow the old primary and votes for
  # another before it has recorded that decision. The older record then overwrites the vote, and the standby confirms to
  # the old primary. With the lock the vote waits, and is refused.
  how: "failpoint lock-off: a vote does not wait for another decision; beside it, 10 s between the decision to follow and
    its record, and no fence"
  change: {agents/postgres: {failpoints: {lock-off: true}}}
  # As with promise-volatile.
  beside: {agents/postgres: {failpoints: {hold-before-follow: 10, fence-off: true}}}
  experiment: standby-asked-while-it-joins
  red: lost
  # It has WAL that the winner lacks, and asks the winner in vain for what follows it, until it is cloned.
  implied: [outside-newest-history, redundancy, stale-read]

lineage-off:
  safety: the lineage of positions
  # The model's "LSNs alone are compared". Two voters are left: the old primary with 32 MB of unacknowledged WAL, and the
  # standby with everything that its successor acknowledged. By LSNs the old primary wins, by epochs the standby.
  how: "failpoint lineage-off: votes compare LSNs, whoever wrote what is below them; beside it, a primary to which nobody
    confirms runs two WAL segments ahead"
  change: {agents/postgres: {failpoints: {lineage-off: true}}}
  beside: {agents/postgres: {failpoints: {long-branch: true}}}
  experiment: longer-branch-returns
  red: lost
  implied: [outside-newest-history]

fence-off:
  safety: the fence of a primary that nobody hears
  # Nothing is lost, thanks to the vote, but clients read outdated rows from the old primary.
  how: "failpoint fence-off: a primary goes on until it learns of a newer one"
  change: {agents/postgres: {failpoints: {fence-off: true}}}
  experiment: primary-deposed-while-cut
  red: deposed-answer
  ci: true

reconciler-off:
  safety: the pool agent's reconciler
  how: "failpoint reconciler-off: the agent looks and does nothing"
  change: {agents/pgpool: {failpoints: {reconciler-off: true}}}
  # Nothing else detaches a failed primary, so writes through pgpool never reach its successor.
  experiment: primary-lost
  red: write-gap
  implied: [health]

pdb-selector-wrong:
  safety: the disruption budget of the PostgreSQL nodes
  how: its selector names pods that there are not
  change: {PodDisruptionBudget/postgres: {spec: {selector: {matchLabels: {app.kubernetes.io/name: postgresql}}}}}
  experiment: standby-returns
  red: eviction
  at_rest: [budget]
  ci: true

anti-affinity-off:
  safety: pgpool's anti-affinity
  how: no affinity and no spread, and rolled out while one worker takes all pods
  change: {Deployment/pgpool: {spec: {template: {spec: {affinity: null, topologySpreadConstraints: null}}}}}
  experiment: pool-node-killed
  red: write-gap
  one_worker: true

key-off:
  safety: the keys by which the application does once what it is sent twice
  how: TODO_KEYS_KEPT_H=0
  change:
    Deployment/todo:
      spec: {template: {spec: {containers: [{name: todo, env: [{name: TODO_KEYS_KEPT_H, value: "0"}]}]}}}
  experiment: writers-ask-again
  red: duplicated

token-off:
  safety: the application's look whether a standby has what a browser has seen
  how: TODO_STALE_READS=1
  change:
    Deployment/todo:
      spec: {template: {spec: {containers: [{name: todo, env: [{name: TODO_STALE_READS, value: "1"}]}]}}}
  experiment: standby-behind-its-readers
  red: stale-read
  # A browser that was shown a todo by one standby is not shown it by another.
  implied: [non-monotonic-read]

archive-gate-open:
  safety: the gate of the archive
  # Two standbys are promoted from one parent, one after the other. Both make the same timeline, and what the first one
  # archives of it is in the way of the second for ever.
  how: "failpoint archive-gate-open: WAL is archived before any standby has it; beside it, a new segment every 10 s, and
    the profile safe"
  change: {agents/postgres: {failpoints: {archive-gate-open: true}}}
  # A primary archives nothing in its first 10 s, and with the profile fast one to which nobody confirms leads no longer.
  beside: {agents/postgres: {timing: {profile: safe}, backup: {lose_at_most_s: 10}}}
  experiment: two-heirs
  red: restored
  archives: true

archive-refill-off:
  safety: the new primary's archiving of what the last one left
  how: "failpoint archive-refill-off; beside it, a new segment every 10 s"
  change: {agents/postgres: {failpoints: {archive-refill-off: true}}}
  # PostgreSQL ends a segment that often, so that some end while the store is away.
  beside: {agents/postgres: {backup: {lose_at_most_s: 10}}}
  experiment: primary-lost-while-archive-stopped
  red: restored
  archives: true

archive-holds-stop:
  safety: the agent's archiving, of which a primary that stops knows nothing
  how: "failpoint archive-holds-stop: PostgreSQL archives itself; beside it, a new segment every 10 s"
  change: {agents/postgres: {failpoints: {archive-holds-stop: true}}}
  # As with archive-refill-off.
  beside: {agents/postgres: {backup: {lose_at_most_s: 10}}}
  experiment: primary-deleted-while-archive-stopped
  red: redundancy
  archives: true

sync-of-three:
  safety: the k of the epoch, after three members have become five
  how: "failpoint sync-of-three: one confirmation stays enough, while the vote counts on two"
  change: {agents/postgres: {failpoints: {sync-of-three: true}}}
  experiment: two-of-five-cut-off
  red: lost
  implied: [outside-newest-history]

newcomers-confirm:
  safety: that only members confirm
  how: "failpoint newcomers-confirm: synchronous_standby_names has the instances without a vote, too"
  change: {agents/postgres: {failpoints: {newcomers-confirm: true}}}
  experiment: primary-cut-off-with-newcomer
  red: lost
  implied: [outside-newest-history]
