"""A major version upgrade (docs/design/major-upgrade.md). Start reading at major_upgrade.py."""
