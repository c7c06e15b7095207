cd /tmp
echo "$PGPOOL_POSTGRES_USERNAME:TEXT$(< "$PGPOOL_POSTGRES_PASSWORD_FILE")" > pool_passwd
printf '%s scram-sha-256\n' 'local all all' 'host all all all' > pool_hba.conf
touch pcp.conf
cat > pgpool.conf <<END
backend_clustering_mode = streaming_replication
sr_check_period = 0
reserved_connections = 1
backend_hostname0 = '$(echo "$PGPOOL_BACKEND_NODES" | cut -d: -f2)'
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
pgpool --dont-detach --config-file=/tmp/pgpool.conf --pcp-file=/tmp/pcp.conf --hba-file=/tmp/pool_hba.conf &
trap 'pgpool --config-file=/tmp/pgpool.conf --mode=fast stop' TERM
wait
