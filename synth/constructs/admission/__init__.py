"""Admission policies with which the API server denies changes that would lose data or availability."""
