# Targets: todo, pgpool, postgres, postgres-plain (for compose.yaml) and pgpool-sandbox (for tests).
# The file works with BuildKit and with the legacy builder, so it uses no --mount and no heredoc.
# The build needs no HTTPS access if wheels/ was filled on the host, which `kube-flask images` does.
ARG BASE=debian:trixie-slim
# Extra Debian packages for the postgres image: `--build-arg PACKAGES="postgresql-17-pgvector postgresql-17-cron"`.
ARG PACKAGES=""

FROM ${BASE} AS base
# A new value bypasses Docker's layer cache and installs the current Debian packages. An earlier one brings its packages back.
ARG UPDATED=""
# The modification time of the dpkg file below is reported as the time at which the image's packages were downloaded.
# Create uid 999 before a Debian package assigns a dynamic uid, so that the owner of existing volumes stays valid.
RUN printf 'path-exclude=/usr/share/%s/*\n' doc man locale info > /etc/dpkg/dpkg.cfg.d/kube-flask \
 && groupadd --gid 999 postgres \
 && useradd --uid 999 --gid 999 --home-dir /var/lib/postgresql --shell /usr/sbin/nologin postgres \
 && apt-get update && apt-get upgrade -y && apt-get install -y --no-install-recommends openssl python3 && rm -rf /var/lib/apt/lists/* /var/cache/apt
ENV PATH=/opt/kube-flask/bin:/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    PYTHONPATH=/opt/kube-flask/src PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1

FROM base AS wheels
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/*
COPY wheels/ /wheels/
COPY app/requirements.txt /requirements/app.txt
COPY ha/requirements.txt /requirements/ha.txt
# If wheels/ is empty, install from PyPI. Otherwise install from wheels/ only, without network access.
RUN if ls /wheels/*.whl >/dev/null 2>&1; then echo --no-index; fi > /requirements/options \
 && for image in app ha; do \
      python3 -m venv /venv/$image \
      && /venv/$image/bin/pip install --no-cache-dir --require-hashes --find-links /wheels $(cat /requirements/options) \
         -r /requirements/$image.txt || exit 1; \
      sed -i "s,/venv/$image,/opt/kube-flask,g" /venv/$image/bin/* /venv/$image/pyvenv.cfg 2>/dev/null; \
      rm -rf /venv/$image/lib/python3*/site-packages/pip* ; \
    done

FROM base AS todo
COPY --from=wheels /venv/app/ /opt/kube-flask/
COPY app/ /opt/kube-flask/src/app/
# The page /cluster shows the verdict of `ha status`.
COPY ha/status/ /opt/kube-flask/src/ha/status/
RUN python3 -m compileall -q /opt/kube-flask/src /opt/kube-flask/lib
WORKDIR /opt/kube-flask/src
USER 999:999
EXPOSE 8000
CMD ["python3", "-m", "app", "serve"]

FROM base AS agent
COPY --from=wheels /venv/ha/ /opt/kube-flask/
COPY ha/ /opt/kube-flask/src/ha/
# The final images copy from this stage, so the C sources of the pgpool fork stay out of them.
# Those of ha/module stay, because kube_flask/images/major/ builds them for the newer major versions.
# The .pth file finds the agent even if a webhook replaces PYTHONPATH, as those for tracing do.
RUN rm -r /opt/kube-flask/src/ha/pgpool/fork \
 && (cd /opt/kube-flask/lib/python3*/site-packages && echo /opt/kube-flask/src > kube-flask.pth) \
 && python3 -m compileall -q /opt/kube-flask/src /opt/kube-flask/lib \
 && printf '#!/opt/kube-flask/bin/python3\nimport sys\nfrom ha.__main__ import main\nsys.exit(main())\n' > /usr/local/bin/ha \
 && chmod 755 /usr/local/bin/ha && ln -s /usr/local/bin/ha /opt/kube-flask/bin/ha

FROM base AS compiler
RUN if [ -f /etc/apt/sources.list.d/debian.sources ]; \
    then sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources; \
    else sed -i 'p; s/^deb /deb-src /' /etc/apt/sources.list; fi \
 && apt-get update && apt-get install -y --no-install-recommends dpkg-dev gcc libc6-dev libkrb5-dev libpq-dev libssl-dev \
    make patch
WORKDIR /build

# The library that PostgreSQL preloads. The package with the headers is only unpacked, because it depends on clang.
FROM compiler AS module
RUN apt-get download postgresql-server-dev-17 && dpkg-deb --extract postgresql-server-dev-17_*.deb headers
COPY ha/module/Makefile ha/module/*.c ha/module/*.h ./
RUN make HEADERS=headers/usr/include/postgresql/17/server OUT=.

# The pgpool fork: Debian's source package, plus the files and patches in ha/pgpool/fork (docs/design/pgpool.md).
FROM compiler AS pgpool-source
COPY ha/pgpool/fork/ fork/
# The patches were written for this upstream version. Debian's own revisions of it are accepted.
ARG PGPOOL_VERSION=4.6.1
RUN apt-get source pgpool2 && mv pgpool2-*/ source && cd source \
 && found=$(dpkg-parsechangelog --show-field Version) \
 && { test "${found%-*}" = "$PGPOOL_VERSION" \
      || { echo "Debian has pgpool2 $found, but ha/pgpool/fork is for $PGPOOL_VERSION" >&2; exit 1; }; } \
 && cp -r ../fork/src/. src/ \
 && for file in ../fork/patches/*.patch; do patch -p1 --fuzz=0 --forward --batch --input "$file" || exit 1; done
# `--build-arg SANITIZE=1` builds pgpool with AddressSanitizer and UndefinedBehaviorSanitizer, for tests only.
# That binary keeps its debug symbols, and has no _FORTIFY_SOURCE, whose functions would bypass the sanitizer's checks.
ARG SANITIZE=""
# The flags go to configure, which adds upstream's -fno-strict-aliasing. CFLAGS on make's command line would drop it.
RUN cd source && export DEB_BUILD_MAINT_OPTIONS=hardening=+all \
 && if [ -n "$SANITIZE" ]; then \
      export DEB_BUILD_MAINT_OPTIONS=hardening=+all,-fortify \
        DEB_CFLAGS_APPEND="-O1 -fsanitize=address,undefined -fno-omit-frame-pointer" \
        DEB_LDFLAGS_APPEND="-static-libasan -static-libubsan" \
      && patch -p1 --fuzz=0 --forward --batch --input ../fork/sanitizers.patch; \
    fi \
 && flags=$(dpkg-buildflags --export=sh) && eval "$flags" \
 && ./configure --quiet --sysconfdir=/etc/pgpool2 --disable-rpath --with-openssl \
 && grep -q '^CFLAGS = .*-fno-strict-aliasing' src/Makefile \
 && make --silent -j"$(nproc)" -C src && { [ -n "$SANITIZE" ] || strip src/pgpool; }
# pgpool parses network input before login. Require the stack protector, _FORTIFY_SOURCE, full RELRO and PIE.
RUN test -z "$SANITIZE" || exit 0; \
    readelf --wide --dyn-syms --dynamic --program-headers source/src/pgpool > elf \
 && for mark in __stack_chk_fail 'printf_chk' GNU_RELRO BIND_NOW 'Flags:.* PIE'; do \
      grep -q "$mark" elf || { echo "pgpool is not hardened: readelf shows no $mark" >&2; exit 1; }; \
    done

FROM base AS pgpool-packages
RUN apt-get update && apt-get install -y --no-install-recommends pgbouncer pgpool2 && rm -rf /var/lib/apt/lists/* /var/cache/apt
COPY --from=pgpool-source /build/source/src/pgpool /usr/sbin/pgpool

FROM pgpool-packages AS pgpool
COPY --from=agent /opt/kube-flask/ /opt/kube-flask/
COPY --from=agent /usr/local/bin/ha /usr/local/bin/ha
USER 999:999
EXPOSE 5432 6432 8008
ENTRYPOINT ["ha", "pool"]

FROM base AS postgres-packages
# Dumps and clients from other servers refer to locales and legacy time zone names. The locales of these languages take
# 50 MB of the 236 MB in locales-all, with shared files hard-linked. Perl's headers are removed to offset that size.
ARG LANGUAGES="ar|bg|ca|cs|da|de|el|en|es|fi|fr|he|hi|hr|hu|id|it|ja|ko|nb|nl|pl|pt|ro|ru|sk|sv|tr|uk|vi|zh"
# Do not create Debian's default cluster. Remove LLVM (127 MB) in the same layer: jit is off, as it slows short queries.
RUN mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && apt-get install -y --no-install-recommends locales-all tzdata-legacy postgresql-17 postgresql-17-repmgr repmgr-common \
    pgbackrest zstd \
 && cd /usr/lib/locale && mkdir kept \
 && find . -maxdepth 1 -regextype egrep -regex "./($LANGUAGES)_..\.utf8" -exec cp -rlL -t kept {} + \
 && find . -mindepth 1 -maxdepth 1 ! -name kept ! -name C.utf8 -exec rm -r {} + && mv kept/* . && rmdir kept \
 && rm -rf /usr/lib/postgresql/17/lib/bitcode /usr/lib/postgresql/17/lib/llvmjit* /usr/lib/*/libLLVM* /usr/lib/llvm-* \
    /usr/lib/*/libz3.so* /usr/lib/*/perl/*/CORE /usr/share/postgresql/17/man /var/lib/apt/lists/* /var/cache/apt \
    /var/lib/postgresql/*

# This stage is used only if PACKAGES is set. Those packages may reinstall the JIT files, so remove them again.
FROM postgres-packages AS postgres-packages-more
ARG PACKAGES
RUN test -z "$PACKAGES" || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES \
 && rm -rf /usr/lib/postgresql/17/lib/bitcode /usr/lib/postgresql/17/lib/llvmjit* /var/lib/apt/lists/* /var/cache/apt; }

FROM postgres-packages${PACKAGES:+-more} AS postgres
# The exporter pods (`monitoring.exporter`) use this image too, because the instances' nodes already have it.
# pgBackRest needs the public CAs to verify S3, GCS and Azure.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates prometheus-postgres-exporter \
 && python3 -c 'import ssl; assert ssl.create_default_context().get_ca_certs(), "OpenSSL trusts no CA"' \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt
COPY --from=module /build/kube_flask.so /usr/lib/postgresql/17/lib/
COPY --from=agent /opt/kube-flask/ /opt/kube-flask/
COPY --from=agent /usr/local/bin/ha /usr/local/bin/ha
USER 999:999
WORKDIR /var/lib/postgresql
STOPSIGNAL SIGTERM
EXPOSE 5432 8008
ENTRYPOINT ["ha", "node"]

FROM postgres-packages AS postgres-plain
COPY compose/postgres /opt/kube-flask/bin/postgres-plain
# Docker gives an empty volume the owner of the directory on which it is mounted.
RUN install -d -o postgres -g postgres -m 700 /var/lib/postgresql /var/lib/kube-flask
USER 999:999
# Use PostgreSQL's fast shutdown. SIGTERM would wait for every client to disconnect.
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["postgres-plain"]

# PostgreSQL and pgpool in one image, for e2e/test_pgpool_fuzz.py.
FROM postgres AS pgpool-sandbox
COPY --from=pgpool-source /build/source/src/pgpool /usr/sbin/pgpool
ENTRYPOINT ["python3", "-m", "e2e.pgpool_sandbox"]
