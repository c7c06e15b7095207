"""WAL archiving by the primary's agent. Start reading at archiving.py; ha/backup/__init__.py has the rules."""
