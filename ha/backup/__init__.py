"""Backups, and the WAL between them: any moment can be restored, whatever fails over meanwhile.

pgBackRest keeps both (`tool`). What it lacks is a judgement of who writes: two standbys that are promoted from one
parent, one after the other, make the same timeline. Of the second one's files one would silently replace the first
one's, and the next one would be refused for ever. Four rules keep the archive a single line of history. They are
numbered as in docs/how-to/backups.md.

  B1 `gate`     Only what k standbys of this epoch have flushed leaves the cluster. Then a later winner has it, too: it
                has the votes of N-k members, one of whom is among those k+1. So it takes a higher number for its own
                timeline, and no name ever has two contents (ha.quorum.model looks whether that is so).
  B2 `pushes`   A new primary goes on where the archive ends, and every member keeps the WAL from there on.
  B3            Archiving never delays a switchover: the agent archives (ha.backup.archiving), and PostgreSQL, which
                stops, knows nothing of it.
  B4 `lineage`  Each life of a cluster has a stanza of its own in the archive: the initdb, each restore, and what goes
                on after `ha unlock`, which may lack what was archived already.
"""
