# Targets: todo, pgpool, postgres, and postgres-plain for compose.yaml. Builds with BuildKit and with the legacy builder (no --mount, no heredoc);
# nothing inside the build needs HTTPS when wheels/ was filled on the host (`python -m cluster images` does it).
ARG BASE=debian:trixie-slim
# Debian packages with further extensions for the servers: `--build-arg PACKAGES="postgresql-17-pgvector postgresql-17-cron"`.
ARG PACKAGES=""

FROM ${BASE} AS base
# Another value asks for all packages anew: docker would go on with those that it has kept.
ARG UPDATED=""
# uid 999 exists before any Debian package could choose a dynamic one: volumes keep their owner.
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
# An empty wheels/ (a laptop) means PyPI; a filled one means no network at all.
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
RUN python3 -m compileall -q /opt/kube-flask/src /opt/kube-flask/lib
WORKDIR /opt/kube-flask/src
USER 999:999
EXPOSE 8000
CMD ["python3", "-m", "app", "serve"]

FROM base AS agent
COPY --from=wheels /venv/ha/ /opt/kube-flask/
COPY ha/ /opt/kube-flask/src/ha/
RUN rm -r /opt/kube-flask/src/ha/pgpool/fork \
 && python3 -m compileall -q /opt/kube-flask/src /opt/kube-flask/lib \
 && printf '#!/opt/kube-flask/bin/python3\nimport sys\nfrom ha.__main__ import main\nsys.exit(main())\n' > /usr/local/bin/ha \
 && chmod 755 /usr/local/bin/ha && ln -s /usr/local/bin/ha /opt/kube-flask/bin/ha

# Debian's pgpool with our corrections, which say themselves what they are for.
FROM base AS pgpool-source
RUN if [ -f /etc/apt/sources.list.d/debian.sources ]; \
    then sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources; \
    else sed -i 'p; s/^deb /deb-src /' /etc/apt/sources.list; fi \
 && apt-get update && apt-get install -y --no-install-recommends dpkg-dev gcc libc6-dev libpq-dev libssl-dev make patch
WORKDIR /build
COPY ha/pgpool/fork/ fork/
# The patches were written for this upstream version. Debian's own revisions of it are accepted.
ARG PGPOOL_VERSION=4.6.1
RUN apt-get source pgpool2 && mv pgpool2-*/ source && cd source \
 && found=$(dpkg-parsechangelog --show-field Version) \
 && { test "${found%-*}" = "$PGPOOL_VERSION" \
      || { echo "Debian has pgpool2 $found, but ha/pgpool/fork is for $PGPOOL_VERSION" >&2; exit 1; }; } \
 && cp -r ../fork/src/. src/ \
 && for file in ../fork/patches/*.patch; do patch -p1 --fuzz=0 --forward --batch --input "$file" || exit 1; done
# The flags go to configure, which adds upstream's -fno-strict-aliasing. CFLAGS on make's command line would drop it.
RUN cd source && flags=$(DEB_BUILD_MAINT_OPTIONS=hardening=+all dpkg-buildflags --export=sh) && eval "$flags" \
 && ./configure --quiet --sysconfdir=/etc/pgpool2 --disable-rpath --with-openssl \
 && grep -q '^CFLAGS = .*-fno-strict-aliasing' src/Makefile \
 && make --silent -j"$(nproc)" -C src && strip src/pgpool
# pgpool parses network input before login. Require the stack protector, _FORTIFY_SOURCE, full RELRO and PIE.
RUN readelf --wide --dyn-syms --dynamic --program-headers source/src/pgpool > elf \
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
# Dumps and clients of other servers name locales and old time zones. These languages are 50 of 236 MB, with the files
# that several of them share kept once; perl's headers go for them.
ARG LANGUAGES="ar|bg|ca|cs|da|de|el|en|es|fi|fr|he|hi|hr|hu|id|it|ja|ko|nb|nl|pl|pt|ro|ru|sk|sv|tr|uk|vi|zh"
# No cluster of Debian's own; LLVM goes in the same layer (127 MB, jit is off: short queries only lose by it).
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

# Only with PACKAGES is it a part of any image. What was taken out above may come back with them.
FROM postgres-packages AS postgres-packages-more
ARG PACKAGES
RUN test -z "$PACKAGES" || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES \
 && rm -rf /usr/lib/postgresql/17/lib/bitcode /usr/lib/postgresql/17/lib/llvmjit* /var/lib/apt/lists/* /var/cache/apt; }

FROM postgres-packages${PACKAGES:+-more} AS postgres
# For `monitoring.exporter`, whose pods run beside the servers: their nodes have this image.
# pgBackRest needs the public CAs to verify S3, GCS and Azure.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates prometheus-postgres-exporter \
 && python3 -c 'import ssl; assert ssl.create_default_context().get_ca_certs(), "OpenSSL trusts no CA"' \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt
COPY --from=agent /opt/kube-flask/ /opt/kube-flask/
COPY --from=agent /usr/local/bin/ha /usr/local/bin/ha
USER 999:999
WORKDIR /var/lib/postgresql
STOPSIGNAL SIGTERM
EXPOSE 5432 8008
ENTRYPOINT ["ha", "node"]

FROM postgres-packages AS postgres-plain
COPY compose/postgres /opt/kube-flask/bin/postgres-plain
# Empty volumes take the owner of these folders.
RUN install -d -o postgres -g postgres -m 700 /var/lib/postgresql /var/lib/kube-flask
USER 999:999
# Fast shutdown: SIGTERM would wait for every client to leave.
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["postgres-plain"]
