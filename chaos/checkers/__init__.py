"""Checkers: pure functions that each test one guarantee against a recorded history. `judge` runs them all."""
