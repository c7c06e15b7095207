"""Warnings about settings that are valid, but probably not what the user wants. load.py prints them."""
