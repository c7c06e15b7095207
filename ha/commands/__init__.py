"""Implement the commands that people type, one file for each; they ask the agents."""
