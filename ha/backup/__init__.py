"""Backups and WAL archiving, for point-in-time recovery across any number of failovers.

pgBackRest stores both, but it does not check which instance writes. Two standbys that are promoted from the same
parent, one after the other, create the same timeline. One file of the second would silently replace the first one's,
and the next file would be refused for ever. Four rules keep the archive a single line of history. They are numbered as
in docs/design/wal-archiving.md.

- B1: WAL is archived only after the synchronous standbys of this epoch have flushed it. Any later primary then has it
  too, because its voters include one of those instances. It therefore chooses a higher timeline, and no file name ever
  has two contents. ha.quorum.model checks this.
- B2: A new primary continues where the archive ends, and every instance keeps the WAL from that point on.
- B3: Archiving never delays a switchover, because the agent archives, and not PostgreSQL.
- B4: Each lineage has its own pgBackRest stanza. A lineage is one continuous history of a cluster. A new one starts at
  initdb, at each restore, and after `ha unlock`, whose primary may lack WAL that was already archived.
"""
