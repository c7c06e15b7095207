# Runs the todo application with one PostgreSQL instance, without Kubernetes or failover: `docker compose up`. See
# docs/how-to/install.md. Compatible with docker-compose 1.29. The database generates its password at first start.
services:
  postgres:
    build: {context: ., target: postgres-plain}
    volumes:
      - data:/var/lib/postgresql
      - password:/var/lib/kube-flask
    healthcheck:
      # Check over TCP, which is not served until the data directory is initialized.
      test: [CMD, pg_isready, --quiet, --host=127.0.0.1, --username=todo, --dbname=todo]
      interval: 2s
      timeout: 5s
      retries: 60
    tmpfs: [/tmp, "/run/postgresql:uid=999,gid=999,mode=0700"]
    shm_size: 128m
    stop_grace_period: 1m
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
  todo:
    build: {context: ., target: todo}
    # Migrate at every start: migrations are idempotent, and this avoids a separate one-off container.
    command: [sh, -c, python3 -m app migrate && exec python3 -m app serve]
    # Without an init process, the shell would be PID 1 and would ignore SIGTERM during the migration.
    init: true
    depends_on:
      postgres: {condition: service_healthy}
    environment:
      TODO_DSN: postgresql+psycopg2://todo@postgres:5432/todo?sslmode=disable
      TODO_PASSWORD_FILE: /var/lib/kube-flask/todo-password
      TODO_DRAIN_S: "0"
    volumes:
      # nocopy: Docker takes a new volume's owner from the image that populates it, which must be the database's.
      - {type: volume, source: password, target: /var/lib/kube-flask, read_only: true, volume: {nocopy: true}}
    ports:
      - "127.0.0.1:${KUBE_FLASK_PORT:-8000}:8000"
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/readyz', timeout=4)"]
      interval: 5s
      timeout: 5s
      retries: 12
    tmpfs: [/tmp]
    stop_grace_period: 30s
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data: {}
  password: {}
