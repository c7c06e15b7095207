"""Checkers: pure functions that each test one guarantee against a recorded history. `judge` runs them all."""

import sys

from chaos.checkers.aliases import AliasFinder

sys.meta_path.append(AliasFinder())
