# The benchmark's image, with Patroni and a stock PgBouncer. Only `kube-flask chaos bench` builds it; it is not published.
# BASE is the image of kube-flask's instances, so that both platforms run the same PostgreSQL binaries.
ARG BASE
FROM ${BASE} AS bench
USER 0
# The key is made here, because making it when a pod starts would delay Patroni's recovery.
RUN apt-get update && apt-get install -y --no-install-recommends patroni pgbouncer python3-psycopg2 \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt \
 && mkdir /etc/bench \
 && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=bench \
    -keyout /etc/bench/tls.key -out /etc/bench/tls.crt \
 && chown -R 999:999 /etc/bench
USER 999:999
ENTRYPOINT ["/usr/bin/patroni", "/etc/patroni/patroni.yml"]
