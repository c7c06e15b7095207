"""Mutation tests: deploy the platform with one safety mechanism disabled, and verify that a checker detects it."""
