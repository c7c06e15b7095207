"""Build and publish the project's three container images."""
