# Adds one major version of PostgreSQL from conda-forge to the postgres image, for machines that cannot reach PGDG.
# The build context is the conda environment, which kube_flask/offline/conda.py creates on the host: the build has no HTTPS.
ARG BASE
ARG POSTGRES

FROM ${BASE} AS tools
ARG UPDATED=""
# conda-forge has no repmgr, so it is compiled from the upstream archive in Debian's source package.
RUN if [ -f /etc/apt/sources.list.d/debian.sources ]; \
    then sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources; \
    else sed -i 'p; s/^deb /deb-src /' /etc/apt/sources.list; fi \
 && apt-get update \
 && apt-get install -y --no-install-recommends autoconf flex gcc libc6-dev libcurl4-openssl-dev libjson-c-dev make \
 && mkdir /build && cd /build && apt-get source --download-only --tar-only repmgr \
 && tar -xf repmgr_*.orig.tar.* --strip-components=1

FROM tools AS headers
ARG MAJOR
COPY . /usr/lib/postgresql/${MAJOR}/
# conda-forge's headers include xlocale.h, which current glibc has merged into locale.h.
RUN echo '#include <locale.h>' > /usr/local/include/xlocale.h

FROM headers AS programs
ARG MAJOR
WORKDIR /build
# The flags replace those of conda-forge's compiler. Debian's libcurl must not load conda-forge's OpenSSL and Kerberos,
# so the programs link to Debian's libraries only, including libpq.
RUN apt-get install -y --no-install-recommends libpq-dev \
 && home=/usr/lib/postgresql/$MAJOR && { test -x configure || autoconf; } && PG_CONFIG=$home/bin/pg_config ./configure --quiet \
 && make --silent -j"$(nproc)" install CC=gcc FLEX=flex with_llvm=no rpath= MKDIR_P='mkdir -p' INSTALL=install \
    CFLAGS="-O2 -fPIC -fno-strict-aliasing -fwrapv -fstack-protector-strong -D_FORTIFY_SOURCE=2" \
    LDFLAGS="-s -Wl,-z,relro,-z,now,--as-needed" LDFLAGS_INTERNAL= libpq=-lpq \
    libpq_pgport="$home/lib/libpgcommon.a $home/lib/libpgport.a -lpq" LIBS="-lcurl -ljson-c -lm"
# Keep PostgreSQL's programs only, because this folder is on PATH. Use Debian's time zones and CAs, as the other major does.
RUN cd /usr/lib/postgresql/$MAJOR \
 && find bin -mindepth 1 -regextype egrep ! -regex 'bin/(pg.*|postgres|psql|repmgrd?|vacuumlo|oid2name|.*db|.*user)' -delete \
 && find . -mindepth 1 -maxdepth 1 ! -name bin ! -name lib ! -name share -exec rm -r {} + \
 && rm -rf lib/*.a lib/bitcode lib/llvmjit* lib/cmake lib/pkgconfig share/doc share/gtk-doc share/info share/locale share/man \
    share/zoneinfo \
 && ln -s /usr/share/zoneinfo share/zoneinfo && mkdir ssl && ln -s /etc/ssl/certs/ca-certificates.crt ssl/cert.pem \
 && mkdir -p /out/usr/lib/postgresql /out/usr/share/postgresql && mv "$PWD" /out/usr/lib/postgresql/ \
 && ln -s /usr/lib/postgresql/$MAJOR/share /out/usr/share/postgresql/$MAJOR

FROM ${POSTGRES} AS previous

# The library that PostgreSQL preloads.
FROM headers AS module
ARG MAJOR
COPY --from=previous /opt/kube-flask/src/ha/module/ /module/
RUN include=/usr/lib/postgresql/$MAJOR/include && make --directory=/module HEADERS="$include/server $include" OUT=/tmp

FROM previous AS postgres
ARG MAJOR
COPY --from=programs /out/ /
COPY --from=module /tmp/kube_flask.so /usr/lib/postgresql/${MAJOR}/lib/
# conda-forge's libpq looks for the server's socket in /tmp. Debian's looks here.
ENV PATH=/opt/kube-flask/bin:/usr/lib/postgresql/${MAJOR}/bin:${PATH} PGHOST=/var/run/postgresql
RUN postgres --version && repmgr --version && repmgrd --version
