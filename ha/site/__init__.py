"""A standby site: a second installation that follows the active one through the backup repository alone.

Only an installation with the setting `site` runs this code. ha/README.md explains the protocol and why it is safe.
Start reading at `next_action` in decide.py.
"""
