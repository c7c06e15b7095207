cd /tmp
primary=$(echo "$PGPOOL_BACKEND_NODES" | cut -d: -f2)
echo "$PGPOOL_POSTGRES_USERNAME:TEXT$(< "$PGPOOL_POSTGRES_PASSWORD_FILE")" > pool_passwd
printf '%s scram-sha-256\n' 'local all all' 'host all all all' > pool_hba.conf
touch pcp.conf
cat > pgpool.conf <<END
backend_clustering_mode = streaming_replication
sr_check_period = 0
reserved_connections = 1
backend_hostname0 = '$primary'
backend_port0 = 5432
backend_flag0 = 'ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER'
listen_addresses = '*'
port = 5432
enable_pool_hba = on
unix_socket_directories = '/tmp'
pcp_socket_dir = '/tmp'
pid_file_name = '/tmp/pgpool.pid'
logdir = '/tmp'
END
is_up() { pg_isready --quiet --timeout=3 --host="$primary" --username=postgres; }
stop() { pgpool --config-file=/tmp/pgpool.conf --mode=fast stop; }
trap 'stop; exit' TERM
# This stands in for the health check of the chart's pgpool, which ends all children when the primary has failed.
# Otherwise those that dial a deleted pod's address would hang for two minutes.
while :; do
  until is_up; do sleep 1; done
  pgpool --dont-detach --config-file=/tmp/pgpool.conf --pcp-file=/tmp/pcp.conf --hba-file=/tmp/pool_hba.conf &
  while is_up; do sleep 1; done
  stop
done
