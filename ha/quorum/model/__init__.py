"""A model checker that runs the real election functions through every reachable state of small clusters.

`python -m ha.quorum.model` explores the same configurations as the unit tests, and `--deep` larger ones. `--weak`
weakens one rule at a time and prints how that loses a write. The images and the wheel do not contain this package.

A hold is a vote in an election that may still be won. A size is a number of voting instances.

The model simplifies the following, without hiding any failure:

- Message loss, delay and reordering are not separate events. A sent message stays available, and its receiver may act
  on it now, later or never. This also covers one-way partitions. Likewise, WAL that a primary once wrote may still
  arrive at any instance that has not left that upstream.
- A paused or dead instance takes no steps. A crash takes effect at the restart, and loses whatever is not on disk.
- Voters never refuse because of a working primary (rule 6), and there are no timeouts. Both only rule out steps, so
  the model explores more than can happen. Refusals do apply in the liveness check (healed.py).
- Receiving a vote request, recording it, detaching and answering is one step: WAL that arrives in between could as
  well have arrived before. Counting the votes and promoting is one step too: votes cannot be withdrawn, and the check
  before the promotion detects a vote that the candidate has cast meanwhile.
- Only open elections request votes, and a hold ends as soon as its epoch is closed. Late requests and late releases
  would only rule out steps. A stopped primary that does nothing else is like a paused one.
- A write is acknowledged as soon as enough standbys have flushed it while its primary runs (system.py).
- Replay lags behind the flushed WAL only in configurations with `slow_replay`, and the lag survives a crash.
- A WAL file is archived as soon as that is allowed (archive.py).
- Ordinals 0 to 2 may propose another cluster size at any time, because a primary's request may arrive late. They
  propose five only once 3 and 4 have a record of this cluster. A candidate may know its voters' sizes without having
  been refused first.

Not modelled: disks that lose fsynced data, two agents on one volume (a file lock prevents it), synchronous_commit=off,
what standbys of five and former primaries show to readers (I6), cascading standbys, agents of older releases, lost
records on more than one instance, and an unreachable non-voting instance that stays a candidate while its voter is
recloned.
"""
