"""Pinned versions and image digests with their origins, and version comparison."""

import re

KIND = "0.33.0"
"""The version of kind. It is built from `kube_flask/offline/go/kind` unless a `kind` on PATH is at least this new."""

KUBERNETES = "1.37.2"
"""Kubernetes version of the node image that is compiled from source (the Go module k8s.io/kubernetes)."""

KUBERNETES_PREBUILT = "1.34.3"
"""Kubernetes version of the node image that is made from conda-forge's binaries."""

GO = "1.27.5"
"""The Go version in the go.mod files under `kube_flask/offline/go`."""

ETCD_TAG = "3.7.0-0"
"""The tag of the etcd that is compiled from `offline/go/etcd`. kubeadm 1.37 passes flags that etcd 3.5 lacks."""

DEBIAN_ETCD_TAG = "3.5.16-0"
"""The tag of Debian 13's etcd. kubeadm 1.34 reads the version from the tag, and then passes the flags of etcd 3.5."""

PAUSE_TAG = "3.10.2"
"""The tag of the sandbox image in `kube_flask/offline/node/containerd.toml`."""

COREDNS_TAG = "v1.14.6"
"""The version of CoreDNS in `kube_flask/offline/go/addons`."""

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
