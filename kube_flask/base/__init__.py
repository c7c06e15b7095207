"""What all commands share: the shell, kubectl, Docker, steps and settings."""
