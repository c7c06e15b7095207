"""Pinned versions and image digests with their origins, and version comparison."""

import re

KIND = "0.33.0"
"""The version of kind. It is built from `cluster/go/kind` unless a `kind` on PATH is at least this new."""

KUBERNETES = "1.37.2"
"""Kubernetes version of the locally built node image (the Go module k8s.io/kubernetes)."""

GO = "1.26.8"
"""The Go version in the go.mod files under `cluster/go`."""

ETCD_TAG = "3.7.0-0"
PAUSE_TAG = "3.10.2"
COREDNS_TAG = "v1.14.6"
"""The image tags that kubeadm 1.37.2 expects (`kubeadm config images list`)."""

NODE_PULLED = "kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5"
"""The default node image of kind v0.33.0: pkg/apis/config/defaults/image.go of its Go module."""

BASE_PULLED = "debian:trixie-slim@sha256:a29215f6a35e51e22adffa17f89e9d2ef06214e64a2bad10d765c46aea49f11f"
"""A multi-architecture index of debian:trixie-slim. No test has pulled it.

The digest was copied from two public repositories that pin it; one checks it against docker-library/repo-info.
"""

BASE_BUILT = "debian:trixie-slim"
"""The name of the base image when it is built locally with debootstrap."""


def version_tuple(text: str) -> tuple[int, ...]:
    """Return the first dotted number in a text, `kind v0.33.0 go1.26` → (0, 33, 0); empty when there is none."""
    found = re.search(r"\d+(\.\d+)+", text)
    return tuple(int(n) for n in found[0].split(".")) if found else ()


def at_least(text: str, wanted: str) -> bool:
    """Return whether the version in `text`, a program's version output, is `wanted` or newer."""
    return version_tuple(text) >= version_tuple(wanted)
