# Usage: STOCK PGBENCH-ARGUMENTS... Runs pgbench against the server in libpq's environment variables.
# If STOCK is not empty, pgbench goes through a PgBouncer that listens on that port, with TLS on both sides.
set -e
stock=$1; shift
if [ "$stock" ]; then
  printf '"%s" "%s"\n' "$PGUSER" "$(printf %s "$PGPASSWORD" | sed 's/"/""/g')" > /tmp/users
  cat > /tmp/pgbouncer.ini <<END
[databases]
* = host=$PGHOSTADDR port=$PGPORT
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $stock
unix_socket_dir =
auth_type = scram-sha-256
auth_file = /tmp/users
pool_mode = transaction
client_tls_sslmode = require
client_tls_cert_file = /etc/bench/tls.crt
client_tls_key_file = /etc/bench/tls.key
server_tls_sslmode = require
END
  pgbouncer --quiet /tmp/pgbouncer.ini &
  export PGHOST=127.0.0.1 PGHOSTADDR=127.0.0.1 PGPORT="$stock"
  until pg_isready --quiet; do kill -0 $!; sleep 0.1; done
fi
pgbench "$@"
