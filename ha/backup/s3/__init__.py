"""The built-in S3 server, which keeps the backup repository on a volume."""
