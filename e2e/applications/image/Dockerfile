ARG BASE
# Upstream's pgpool, for the imitation of Bitnami's chart.
FROM ${BASE} AS pgpool
RUN useradd --uid 1001 pgpool \
 && apt-get update && apt-get install -y --no-install-recommends pgpool2 postgresql-client && rm -rf /var/lib/apt/lists/*
USER 1001

# One application, which images.py has downloaded into `program`, because a build may have no HTTPS access.
FROM ${BASE} AS application
RUN useradd --uid 1000 --create-home application \
 && apt-get update && apt-get install -y --no-install-recommends git python3-psycopg2 && rm -rf /var/lib/apt/lists/*
COPY program/ /opt/
COPY driver.py queue.mjs /opt/
WORKDIR /home/application
ENV PYTHONPATH=/opt
USER 1000
ENTRYPOINT ["python3", "/opt/driver.py"]
