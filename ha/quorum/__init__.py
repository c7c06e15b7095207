"""The election protocol: pure decision functions, one durable file, and the proof that no acknowledged write is lost.

The rule numbers and the invariants I0 to I6 refer to docs/design/failover.md.

Terms. An *epoch* numbers one election attempt, and the term of the primary that wins it. Each instance stores a *vote
record* on disk. It contains the *promise* (the instance votes only for higher epochs), the *holds* (epochs that it
voted for and that may still produce a primary) and the *floor* (the highest epoch in which it was or followed a
primary). A *position* is the pair (epoch that wrote the last flushed WAL record, flushed LSN). The *vote lock*
serializes votes with every change to PostgreSQL and to the vote record.

Promoting the standby with the highest LSN is not safe. Between the comparison and the promotion, another standby that
still reaches the old primary can acknowledge more commits. So a voter first stops receiving WAL. It does not reconnect
to an older primary unless the candidate has recorded on disk that it gave up.

Proof. Let N be the number of voting instances, and k the number of standbys that must acknowledge a commit (`ANY k`).

  A write that was acknowledged in epoch e is on k+1 instances: the primary of e, and k standbys that flushed it while
  they followed that primary. The winner of a later epoch f has the votes of at least N-k instances, its own included.
  Since (k+1) + (N-k) > N, some instance X is in both sets. There are two cases.

  1. X had the write before it voted for f. Then the position in its vote includes the write. A vote counts only if
     the winner is not behind the voter, so the winner has the write too.

  2. X voted for f first. It cleared primary_conninfo before it answered, and if it was the primary of e, it stopped.
     From then on its hold on f forbids it to receive WAL in e, also after a restart. The hold can end in two ways:
     X becomes or follows a primary of f or later, and then its floor forbids e; or the candidate closes f without a
     promotion, but f was promoted. So X cannot have flushed the write after its vote, and this case is impossible.

  "Not behind" implies "has the write", because positions compare the epoch first. Within one epoch there is one
  writer, so a higher LSN includes a lower one. A higher epoch includes everything that was acknowledged in lower
  epochs, by induction over the elections; whatever it lacks was never acknowledged. LSNs alone would rank a long
  unacknowledged branch above a short acknowledged one. Timeline numbers would not help either: two standbys that are
  promoted from the same parent choose the same number.

  The proof does not need the write to be of epoch e itself: it holds for all WAL that k standbys have flushed while
  they followed the primary of e. That makes a row safe once a standby of three shows it (I6). For such WAL, X may still
  have a position in an older epoch d, and the winner one in an epoch between d and e that the history of e lacks. X's
  vote carries that history, so the WAL of the skipped epoch does not count. By induction, none of it was acknowledged.

  The same argument excludes split brain (I1). If the old primary of e got k acknowledgements after f was promoted,
  that write would be on k+1 instances and missing from f, which was just shown to be impossible.

The proof holds across crashes, because the record is fsynced before any action that depends on it. An election is
always possible, because a promise never forbids a higher epoch.

The function that implements each rule:

  1 record.Store, recovery.rebuilt_record    9 candidacy.close, epoch_state
  2 record.Epoch.above                      10 follow_or_elect.release
  3 timeline.position, comparable           11 follow_or_elect.follow
  4 vote.answer                             12 timeline.rejoin_method
  5 6 vote.consider                         13 recovery.restart
  7 candidacy.count                         14 follow_or_elect.may_take_over
  8 candidacy.lead                          15 follow_or_elect.next_action
  17 to 20 sizes, and all of the above      16 recovery.may_unlock
  22 timeline.continues                     23 timeline.lacks_initial_data

Two details of rules 3 and 11 are essential: the model checker (ha.quorum.model) loses a write without either.

- The LSN at which an epoch begins is stored in the vote record before any WAL of that epoch can arrive. The epoch's
  row in `kube_flask.epochs` is not enough: a primary can crash between its end-of-recovery record and that row, and
  its WAL would then be attributed to the previous epoch.
- A standby connects through a replication slot that exists for one epoch only. Otherwise its walreceiver could
  reconnect by itself to a newer primary at the same address, and receive WAL without having raised its floor.

How to call these functions. Each takes the current record and facts, and returns the record to store and the actions
to take. Hold one lock throughout: read the facts, decide, `Store.write` the record, then perform the actions in order.
Never answer a candidate, stop PostgreSQL, clear the upstream or promote before the record is on disk.
"""

from __future__ import annotations
