"""An installation's identity, which keeps a restored copy from writing into the backups of its original."""
