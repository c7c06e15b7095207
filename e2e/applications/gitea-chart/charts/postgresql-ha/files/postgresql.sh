literal() { sed "s/'/''/g" "$1"; }
if [ -f "$PGDATA/PG_VERSION" ]; then
  chmod 700 "$PGDATA"
elif [ "${HOSTNAME##*-}" = 0 ]; then
  initdb --username=postgres --auth-host=scram-sha-256 --pwfile="$POSTGRES_POSTGRES_PASSWORD_FILE" --locale=en_US.UTF-8
  printf 'host %s all all scram-sha-256\n' all replication >> "$PGDATA/pg_hba.conf"
  echo "include_dir = '/bitnami/postgresql/conf/conf.d'" >> "$PGDATA/postgresql.conf"
  postgres --single postgres <<END
CREATE ROLE $POSTGRES_USER LOGIN CREATEDB PASSWORD '$(literal "$POSTGRES_PASSWORD_FILE")'
CREATE DATABASE $POSTGRES_DB OWNER $POSTGRES_USER
CREATE ROLE repmgr LOGIN SUPERUSER REPLICATION PASSWORD '$(literal "$REPMGR_PASSWORD_FILE")'
CREATE DATABASE repmgr OWNER repmgr
CREATE ROLE sr_check_user LOGIN IN ROLE pg_monitor
END
else
  until PGPASSWORD=$(< "$REPMGR_PASSWORD_FILE") pg_basebackup --host="$REPMGR_PRIMARY_HOST" --username=repmgr \
    --pgdata="$PGDATA" --checkpoint=fast --write-recovery-conf; do sleep 2; done
fi
postgres -c listen_addresses='*' -c unix_socket_directories=/tmp -c wal_keep_size=128MB \
  ${POSTGRESQL_WAL_LEVEL:+-c wal_level="$POSTGRESQL_WAL_LEVEL"} &
trap 'pg_ctl stop --mode=fast' TERM
wait
