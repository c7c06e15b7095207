"""The Job `create-secret`, which generates the passwords and replaces the claims that a failed start has left."""
