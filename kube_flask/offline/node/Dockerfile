# A kind node and the images it starts from, out of Debian packages and Go binaries.
# All system images share one layer stack: a node stores and unpacks it once.
ARG BASE=debian:trixie-slim
FROM ${BASE} AS net
RUN apt-get update && apt-get install -y --no-install-recommends catatonit conntrack iproute2 iptables kmod nftables \
 && rm -rf /var/lib/apt/lists/* /usr/share/doc /usr/share/man /usr/share/locale

# The *-packages stages copy no files, so they can be built while the Go programs are still compiling.
FROM net AS machine-packages
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
  ca-certificates containerd containernetworking-plugins curl dbus e2fsprogs ethtool ipset jq mount openssl procps runc systemd util-linux \
 && rm -rf /var/lib/apt/lists/* /usr/share/doc /usr/share/man /usr/share/locale \
 && find /lib/systemd/system/sysinit.target.wants -name systemd-tmpfiles-setup.service -delete \
 && rm -f /lib/systemd/system/multi-user.target.wants/* /etc/systemd/system/*.wants/* /lib/systemd/system/local-fs.target.wants/* \
 && mkdir -p /etc/kubernetes/manifests /kind/manifests /opt/cni && ln -sf /usr/lib/cni /opt/cni/bin

FROM net AS system-packages
ARG PACKAGES=""
RUN test -z "$PACKAGES" || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES && rm -rf /var/lib/apt/lists/*; }

FROM system-packages AS system
COPY bin/ /usr/local/bin/

FROM system AS pause
ENTRYPOINT ["/usr/bin/catatonit", "-P"]

FROM system AS coredns
ENTRYPOINT ["/usr/local/bin/coredns"]

FROM machine-packages AS machine
COPY machine/ /usr/bin/
COPY entrypoint kubelet-cgroup /usr/local/bin/
COPY containerd.toml /etc/containerd/config.toml
COPY kubelet.service containerd.service /etc/systemd/system/
COPY manifests/ /kind/manifests/
ARG VERSION
RUN systemctl enable kubelet.service containerd.service && echo "${VERSION}" > /kind/version \
 && echo 'net.ipv4.conf.all.route_localnet=1' > /etc/sysctl.d/10-docker-dns.conf

# Content only: unpacking here would lay overlay on overlay, which cannot make whiteouts.
FROM machine AS seed
LABEL kube-flask.stage=seed
COPY system.tar /system.tar
RUN containerd >/tmp/containerd.log 2>&1 & pid=$!; \
 for i in 1 2 3 4 5 6 7 8 9 10; do ctr version >/dev/null 2>&1 && break; sleep 1; done; \
 ctr -n k8s.io images import --no-unpack --digests /system.tar && kill $pid && wait

FROM machine AS node
COPY --from=seed /var/lib/containerd/ /var/lib/containerd/
ENV container=docker
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["/usr/local/bin/entrypoint"]
