"""Automatic volume growth, up to the settings `storage.max_size` and `backup.max_size`."""
