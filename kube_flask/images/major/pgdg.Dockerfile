# Adds one major version of PostgreSQL from PGDG, the PostgreSQL project's apt repository, to the postgres image.
ARG POSTGRES

FROM ${POSTGRES} AS packages
ARG MAJOR
# Extra packages for this major version, and the value that bypasses Docker's layer cache: see the main Dockerfile.
ARG PACKAGES=""
ARG UPDATED=""
USER root
# Debian's postgresql-common provides the repository's key. The pin keeps the oldest major version Debian's, while
# libpq and the packages that all versions share may come from PGDG.
RUN debian=$(ls /usr/lib/postgresql | sort -n | head -n 1) && . /etc/os-release \
 && echo "deb [signed-by=/usr/share/postgresql-common/pgdg/apt.postgresql.org.asc]" \
    "http://apt.postgresql.org/pub/repos/apt $VERSION_CODENAME-pgdg main" > /etc/apt/sources.list.d/pgdg.list \
 && printf 'Package: %s\nPin: origin apt.postgresql.org\nPin-Priority: -1\n' \
    "postgresql-$debian postgresql-$debian-* postgresql-*-$debian" > /etc/apt/preferences.d/pgdg \
 && apt-get update --error-on=any \
 && apt-get install -y --no-install-recommends --no-remove postgresql-$MAJOR postgresql-$MAJOR-repmgr $PACKAGES \
 && rm -rf /usr/lib/postgresql/$MAJOR/lib/bitcode /usr/lib/postgresql/$MAJOR/lib/llvmjit* /usr/share/postgresql/$MAJOR/man \
    /var/lib/apt/lists/* /var/cache/apt

# The library that PostgreSQL preloads: see the main Dockerfile.
FROM packages AS module
ARG MAJOR
WORKDIR /opt/kube-flask/src/ha/module
RUN apt-get update --error-on=any && apt-get install -y --no-install-recommends gcc libc6-dev libkrb5-dev libssl-dev make \
 && apt-get download postgresql-server-dev-$MAJOR && dpkg-deb --extract postgresql-server-dev-${MAJOR}_*.deb headers \
 && make HEADERS=headers/usr/include/postgresql/$MAJOR/server OUT=/tmp

FROM packages AS postgres
ARG MAJOR
COPY --from=module /tmp/kube_flask.so /usr/lib/postgresql/${MAJOR}/lib/
USER 999:999
ENV PATH=/opt/kube-flask/bin:/usr/lib/postgresql/${MAJOR}/bin:${PATH}
RUN postgres --version && repmgr --version && repmgrd --version
