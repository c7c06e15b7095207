# The life-cycle test's image: the postgres image with two major versions, `ip`, libfaketime, and what `kube-flask site` imports.
ARG POSTGRES

FROM ${POSTGRES} AS lifecycle
USER root
# `nice` changes no priority here: among many polling agents, a backup at a low one would hardly get any CPU time.
RUN apt-get update && apt-get install -y --no-install-recommends iproute2 libfaketime python3-pydantic python3-yaml \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt /opt/kube-flask/src/* \
 && echo /usr/lib/python3/dist-packages > "$(echo /opt/kube-flask/lib/python3*/site-packages)/debian.pth" \
 && printf '#!/bin/sh\nshift 2; exec "$@"\n' > /opt/kube-flask/bin/nice && chmod 755 /opt/kube-flask/bin/nice \
 && mkdir -p /etc/kube-flask /run/postgresql /run/secrets/kubernetes.io/serviceaccount /sequence
ENV PYTHONDONTWRITEBYTECODE=
WORKDIR /opt/kube-flask/src
# The sources are copied, so that they can be edited during a run.
ENTRYPOINT ["sh", "-c", "cp -r /sources/* . && exec python3 -m e2e.lifecycle.scaled_down \"$@\"", "lifecycle"]
