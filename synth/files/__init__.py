"""The package in which the first release had `create_secret`. synth/aliases.py resolves that import path."""
