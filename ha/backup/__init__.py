"""Backups and WAL archiving, for point-in-time recovery across any number of failovers.

Each subfolder has one job. The modules beside them run pgBackRest, and describe what the backup repository holds.

pgBackRest does not check which instance writes. Two standbys that are promoted from the same timeline, one after the
other, choose the same new timeline number. One file of the second standby would silently replace a file of the first,
and pgBackRest would refuse the next file for ever. Five rules keep the archive a single line of history.
They are numbered as in docs/design/wal-archiving.md.

- B1: A primary archives WAL only after its synchronous standbys have flushed it in the current epoch.
  Any later primary then has that WAL too, because one of those instances takes part in its election.
  The later primary therefore chooses a higher timeline, and no file name ever has two contents. The model checker in
  ha.quorum.model checks this rule.
- B2: A segment counts as archived only when all earlier ones are. A new primary continues at that point, and every
  instance keeps the WAL from there on.
- B3: Archiving never delays a switchover, because the agent archives, and not PostgreSQL.
- B4: Each lineage has its own pgBackRest stanza. A lineage is one continuous history of a cluster. A new one starts at
  initdb, at each restore, after a major upgrade or a site's takeover, and after `ha unlock`. That command forces a
  primary, which may lack WAL that was already archived.
- B5: A new primary continues a lineage only if its installation owns it, and its WAL continues the archive. Volume
  snapshots repeat names and positions with other content.
"""
