"""Builds images and programs from package mirrors, for machines that cannot reach an image registry."""
