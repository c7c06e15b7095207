/*
 * relay.c
 *
 * Sessions that are passed through to one server, as a session pooler does.
 *
 * Nothing that the client says is parsed: only the frames of the messages are
 * followed, to know when the client leaves and whether the server has
 * answered everything.  A session that was left idle is reset and kept for
 * the next client that asks for the same.
 *
 * The servers' sessions are those of pgpool's own pool (its first entry), so
 * that clients of either kind use them in turn.
 */
#include "config.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#ifdef USE_SSL
#include <openssl/err.h>
#endif

#include "pool.h"
#include "pool_config.h"
#include "auth/md5.h"
#include "auth/pool_auth.h"
#include "auth/pool_passwd.h"
#include "auth/scram.h"
#include "context/pool_process_context.h"
#include "context/pool_session_context.h"
#include "parser/nodes.h"
#include "parser/parser.h"
#include "pool_config_variables.h"
#include "protocol/pool_connection_pool.h"
#include "protocol/pool_pg_utils.h"
#include "protocol/pool_process_query.h"
#include "protocol/relay.h"
#include "utils/elog.h"
#include "utils/memutils.h"
#include "utils/palloc.h"
#include "utils/pool_params.h"
#include "utils/pool_process_reporting.h"
#include "utils/pool_ssl.h"
#include "utils/pool_stream.h"
#include "utils/ps_status.h"
#include "utils/regex_array.h"
#include "utils/socket_stream.h"

#define HEADER		5			/* a letter and the length of what follows */
#define CHUNK		65536
#define SHORT		8192		/* longer messages are not looked into */
#define KEEP_S		3			/* DROP DATABASE waits 5 s for others to leave */
#define FAREWELL_MS	5000		/* for a reset, and for whoever takes no last words */

/* What one side has said and the other has not taken yet */
typedef struct
{
	char		buf[CHUNK];
	int			start;
	int			end;
}			Flow;

typedef struct
{
	POOL_CONNECTION *client;
	POOL_CONNECTION *server;
	POOL_CONNECTION_POOL *pool;
	int			node;

	/* client to server */
	int			held;			/* bytes of a header that has only begun */
	int			held_at;		/* where they are in up.buf */
	int64		up_rest;		/* of the current message */
	int			awaited;		/* ReadyForQuery that the server owes */
	char		last_request;	/* what it owes the last one for */
	bool		unsynced;		/* extended query without its Sync */
	bool		broken;			/* the server's session cannot be used again */
	bool		marked;			/* nor can this one, in spite of a reset */
	bool		asked;			/* the client has begun to log in to the server itself */
	bool		kept;			/* somebody had the server's session before */
	bool		altered;		/* what new sessions begin with, if it is committed */
	bool		left;			/* nothing more will be read from the client */
	bool		gone;			/* and nobody is there to read */

	/* server to client */
	int			head_len;
	int64		down_rest;
	int			body_len;
	char		head[HEADER];
	char		body[SHORT];
}			Relay;

static Flow up;
static Flow down;
static Relay relay;

static int	take(POOL_CONNECTION * from, char *buf, int size);

static bool
is_up(int node)
{
	BACKEND_STATUS status = BACKEND_INFO(node).backend_status;

	return status == CON_UP || status == CON_CONNECT_WAIT;
}

/*
 * Whether this client's session is passed through: everybody's whose name is
 * not one that app_name_redirect_preference_list sends to standbys.  Those have
 * their statements parsed and spread.
 */
bool
relay_wanted(StartupPacket *sp)
{
	int			i;

	if (!STREAM || sp->major != PROTO_MAJOR_V3)
		return false;
	if (!pool_config->load_balance_mode || !pool_config->redirect_app_names ||
		!sp->application_name || !*sp->application_name)
		return true;
	i = regex_array_match(pool_config->redirect_app_names, sp->application_name);
	return i < 0 || strcasecmp(pool_config->app_name_redirect_tokens->token[i].right_token, "primary") == 0;
}

/* ---------------------------------------------------------------- servers */

static void
close_server(POOL_CONNECTION_POOL * pool, int node)
{
	POOL_CONNECTION_POOL_SLOT *slot = CONNECTION_SLOT(pool, node);
	StartupPacket *sp = slot->sp;
	pool_sigset_t oldmask;

	POOL_SETMASK2(&BlockSig, &oldmask);
	CONNECTION_SLOT(pool, node) = NULL;
	/* all slots share one */
	if (in_use_backend_id(pool) < 0)
		pool_free_startup_packet(sp);
	pool_close(slot->con);
	pfree(slot);
	memset(&pool->info[node], 0, sizeof(ConnectionInfo));
	POOL_SETMASK(&oldmask);
}

/*
 * The connection may be full or closed: it ends either way.
 */
static void
say_goodbye(POOL_CONNECTION * server)
{
	socket_set_nonblock(server->fd);
	if (server->ssl_active > 0)
		(void) SSL_write(server->ssl, "X\0\0\0\4", HEADER);
	else
		(void) send(server->fd, "X\0\0\0\4", HEADER, MSG_NOSIGNAL);
}

/*
 * End the sessions that this child keeps.
 */
void
relay_close_servers(void)
{
	int			i;

	for (i = 0; i < MAX_NUM_BACKENDS; i++)
	{
		POOL_CONNECTION_POOL_SLOT *slot = CONNECTION_SLOT(pool_connection_pool, i);

		if (slot)
		{
			say_goodbye(slot->con);
			close_server(pool_connection_pool, i);
		}
	}
}

/*
 * End them when nobody has wanted them for a while: a database that somebody
 * is connected to can be neither dropped nor copied.
 */
void
relay_close_unused(void)
{
	int			node = in_use_backend_id(pool_connection_pool);
	ProcessInfo *me = pool_get_my_process_info();

	if (node >= 0 && (me->let_go || time(NULL) - CONNECTION_SLOT(pool_connection_pool, node)->closetime > KEEP_S))
	{
		relay_close_servers();
		update_pooled_connection_count();
	}
	me->let_go = false;
}

/*
 * Whether a client whose statements are spread finds a session with each server.
 */
bool
relay_has_all_servers(void)
{
	int			i;

	for (i = 0; i < NUM_BACKENDS; i++)
		if (!CONNECTION_SLOT(pool_connection_pool, i) != !VALID_BACKEND(i))
			return false;
	return true;
}

/*
 * The primary, or for reading one of the standbys, by weight.  -1: none is left.
 */
static int
choose_server(bool reads, bool anybody, const bool *tried)
{
	int			primary = REAL_PRIMARY_NODE_ID;
	double		total = 0;
	double		r;
	int			i;

	if (primary >= 0 && (!is_up(primary) || tried[primary]))
		primary = -1;
	if (primary >= 0 && !(reads && pool_config->load_balance_mode))
		return primary;
	if (!(reads && pool_config->load_balance_mode) && !anybody)
		return -1;

	for (i = 0; i < NUM_BACKENDS; i++)
		if (i != REAL_PRIMARY_NODE_ID && is_up(i) && !tried[i])
			total += BACKEND_INFO(i).backend_weight;
	r = total * random() / ((double) RAND_MAX + 1);
	for (i = 0; i < NUM_BACKENDS; i++)
		if (i != REAL_PRIMARY_NODE_ID && is_up(i) && !tried[i])
		{
			r -= BACKEND_INFO(i).backend_weight;
			if (r < 0)
				return i;
		}
	return primary;
}

static int
get_int(const char *p)
{
	int			n;

	memcpy(&n, p, sizeof(n));
	return ntohl(n);
}

/*
 * Next message of the server, outside of pass_on().  False when it ends or
 * says nothing for so long (-1: ever).
 */
static bool
hear(char *kind, char **body, int *len, int timeout_ms)
{
	for (;;)
	{
		struct pollfd fd = {relay.server->fd, POLLIN};
		int			have = down.end - down.start;
		int			n;

		if (have >= HEADER)
		{
			char	   *p = down.buf + down.start;
			int			size = get_int(p + 1);

			if (size < 4 || size >= CHUNK)
				return false;
			if (have > size)
			{
				*kind = *p;
				*body = p + HEADER;
				*len = size - 4;
				down.start += size + 1;
				return true;
			}
		}
		memmove(down.buf, down.buf + down.start, have);
		down.start = 0;
		down.end = have;
		n = pool_ssl_pending(relay.server) ? 1 : poll(&fd, 1, timeout_ms);
		if (n < 0 && errno == EINTR)
			continue;
		if (n <= 0)
			return false;
		socket_set_nonblock(relay.server->fd);
		n = take(relay.server, down.buf + have, CHUNK - have);
		socket_unset_nonblock(relay.server->fd);
		if (n < 0)
			return false;
		down.end += n;
	}
}

static void
remember_parameter(char *body, int len)
{
	char	   *value = memchr(body, 0, len);

	if (value && value + 1 < body + len && body[len - 1] == '\0')
		pool_add_param(&relay.server->params, body, value + 1);
}

/*
 * Run a statement in the server's session while no client uses it.
 */
static bool
command(const char *statement)
{
	int			size = strlen(statement) + 1;
	bool		failed = false;
	char		kind;
	char	   *body;
	int			len;

	down.start = down.end = 0;
	len = htonl(size + 4);
	pool_write_noerror(relay.server, "Q", 1);
	pool_write_noerror(relay.server, &len, sizeof(len));
	pool_write_noerror(relay.server, (void *) statement, size);
	if (pool_flush_it(relay.server) < 0)
		return false;
	while (hear(&kind, &body, &len, FAREWELL_MS))
	{
		if (kind == 'S')
			remember_parameter(body, len);
		else if (kind == 'E')
			failed = true;
		else if (kind == 'Z')
			return !failed && *body == 'I';
	}
	return false;
}

static char *
stored_password(POOL_CONNECTION * client)
{
	PasswordMapping *mapping = client->passwordMapping;

	if (!mapping)
		return "";
	if (mapping->pgpoolUser.passwordType == PASSWORD_TYPE_TEXT_PREFIXED)
		return mapping->pgpoolUser.password + strlen(PASSWORD_TEXT_PREFIX);
	if (mapping->pgpoolUser.passwordType == PASSWORD_TYPE_AES)
		return get_decrypted_password(mapping->pgpoolUser.password);
	return mapping->pgpoolUser.password;
}

static void
send_password(const char *mechanism, const char *text, int len)
{
	int			head = mechanism ? strlen(mechanism) + 1 : 0;
	int			size = htonl(4 + head + (mechanism ? 4 : 0) + len);

	pool_write(relay.server, "p", 1);
	pool_write(relay.server, &size, sizeof(size));
	if (mechanism)
	{
		pool_write(relay.server, (void *) mechanism, head);
		size = htonl(len);
		pool_write(relay.server, &size, sizeof(size));
	}
	pool_write(relay.server, (void *) text, len);
	pool_flush(relay.server);
}

/*
 * Answer an authentication request.  Returns whether the server is satisfied.
 */
static bool
authenticate(char *body, int len, void **scram)
{
	char	   *password = stored_password(relay.client);
	char	   *answer = NULL;
	int			answer_len = 0;
	bool		done = false,
				success;

	switch (get_int(body))
	{
		case AUTH_REQ_OK:
			return true;
		case AUTH_REQ_PASSWORD:
			send_password(NULL, password, strlen(password) + 1);
			return false;
		case AUTH_REQ_MD5:
			{
				char		digest[2 * (MD5_PASSWD_LEN + 4)];

				pool_md5_encrypt(password, relay.client->username, strlen(relay.client->username), digest);
				memmove(digest + MD5_PASSWD_LEN + 4, digest, MD5_PASSWD_LEN + 1);
				pool_md5_encrypt(digest + MD5_PASSWD_LEN + 4, body + 4, 4, digest + 3);
				memcpy(digest, "md5", 3);
				send_password(NULL, digest, strlen(digest) + 1);
				return false;
			}
		case AUTH_REQ_SASL:
			*scram = pg_fe_scram_init(relay.client->username, password);
			pg_fe_scram_exchange(*scram, NULL, -1, &answer, &answer_len, &done, &success);
			send_password(SCRAM_SHA_256_NAME, answer, answer_len);
			return false;
		case AUTH_REQ_SASL_CONT:
		case AUTH_REQ_SASL_FIN:
			{
				char	   *challenge = pnstrdup(body + 4, len - 4);

				if (*scram)
					pg_fe_scram_exchange(*scram, challenge, len - 4, &answer, &answer_len, &done, &success);
				if (answer)
					send_password(NULL, answer, answer_len);
				return false;
			}
	}
	ereport(ERROR,
			(errmsg("the server wants an authentication that pgpool does not know (%d)", get_int(body))));
	return false;
}

static void
tell_client(char kind, const void *body, int len)
{
	int			size = htonl(len + 4);

	pool_write(relay.client, &kind, 1);
	pool_write(relay.client, &size, sizeof(size));
	pool_write(relay.client, (void *) body, len);
}

/*
 * Who is not in pool_passwd, such as a role that was made with SQL, answers the
 * server's questions itself.
 */
static void
let_client_answer(char *question, int len)
{
	static const char unbound[] = "\0\0\0\12" SCRAM_SHA_256_NAME "\0";
	char		answer[SHORT];
	char		kind;
	int			size;

	relay.asked = true;
	/* a client without TLS takes offence at the offer to bind its login to that */
	if (get_int(question) == AUTH_REQ_SASL && relay.client->ssl_active <= 0)
		tell_client('R', unbound, sizeof(unbound));
	else
		tell_client('R', question, len);
	pool_flush(relay.client);
	if (get_int(question) == AUTH_REQ_SASL_FIN)
		return;

	enable_authentication_timeout();
	pool_read(relay.client, &kind, 1);
	pool_read(relay.client, &size, sizeof(size));
	size = ntohl(size) - 4;
	if (kind != 'p' || size < 0 || size > SHORT)
		ereport(ERROR,
				(errmsg("\"%s\" did not answer with a password", relay.client->username)));
	pool_read(relay.client, answer, size);
	disable_authentication_timeout();
	send_password(NULL, answer, size);
}

/*
 * Whether the client would bind its own login to a certificate that is not the
 * server's, where the server may be asked without TLS instead.
 */
static bool
binds_in_vain(void)
{
	return !relay.client->frontend_authenticated && !*pool_config->backend_ssl_ca_cert &&
		relay.client->ssl_active > 0 && relay.server->ssl_active > 0 &&
		!pool_ssl_shows_the_same(relay.client, relay.server);
}

/*
 * Open a session with this server, up to its first ReadyForQuery.  What went
 * wrong before it knew the client is left in relay.body.
 */
static bool
open_server(POOL_CONNECTION_POOL * pool, int node, StartupPacket *sp, bool tls)
{
	MemoryContext old = CurrentMemoryContext;
	POOL_CONNECTION_POOL_SLOT *slot;
	ConnectionInfo *info = &pool->info[node];
	int			fd;
	int			i;
	char		kind;
	char	   *body;
	int			len;
	bool		authenticated = false;
	void	   *scram = NULL;

	if (*BACKEND_INFO(node).backend_hostname == '/')
		fd = connect_unix_domain_socket(node, false);
	else
		fd = connect_inet_domain_socket(node, false);
	if (fd < 0)
		return false;

	MemoryContextSwitchTo(TopMemoryContext);
	i = in_use_backend_id(pool);
	slot = palloc0(sizeof(POOL_CONNECTION_POOL_SLOT));
	slot->sp = i >= 0 ? CONNECTION_SLOT(pool, i)->sp : StartupPacketCopy(sp);
	slot->con = pool_open(fd, true);
	pool_init_params(&slot->con->params);
	slot->con->isbackend = 1;
	slot->con->con_info = info;
	pool_set_db_node_id(slot->con, node);
	CONNECTION_SLOT(pool, node) = slot;
	MemoryContextSwitchTo(old);
	relay.server = slot->con;
	down.start = down.end = 0;
	if (tls && !pool_ssl_connect(slot->con))
		return false;
	if (binds_in_vain())
	{
		close_server(pool, node);
		pool->info[node].load_balancing_node = node;
		pool->info[node].connected = true;
		return open_server(pool, node, sp, false);
	}
	send_startup_packet(slot);

	while (hear(&kind, &body, &len, -1))
	{
		switch (kind)
		{
			case 'R':
				if (!relay.client->frontend_authenticated && get_int(body) != AUTH_REQ_OK)
					let_client_answer(body, len);
				else if (!authenticated && authenticate(body, len, &scram))
				{
					authenticated = true;
					tell_client('R', "\0\0\0\0", 4);
				}
				break;
			case 'S':
				remember_parameter(body, len);
				break;
			case 'K':
				memcpy(&slot->pid, body, sizeof(int));
				memcpy(&slot->key, body + 4, sizeof(int));
				info->pid = slot->pid;
				info->key = slot->key;
				info->major = sp->major;
				info->minor = sp->minor;
				info->create_time = time(NULL);
				strlcpy(info->database, sp->database, sizeof(info->database));
				strlcpy(info->user, sp->user, sizeof(info->user));
				break;
			case 'Z':
				slot->con->tstate = 'I';
				if (scram)
					pg_fe_scram_free(scram);
				return true;
			case 'E':
				relay.body_len = Min(len, SHORT);
				memcpy(relay.body, body, relay.body_len);
				if (authenticated || relay.asked)
				{
					tell_client('E', body, len);
					pool_flush(relay.client);
					relay.left = true;
				}
				return false;
			case 'N':
				if (authenticated)
					tell_client('N', body, len);
				break;
		}
	}
	return false;
}

/*
 * Whether a kept session is there and has nothing to say.
 */
static bool
is_quiet(POOL_CONNECTION * server)
{
	struct pollfd fd = {server->fd, POLLIN};

	return server->len == 0 && poll(&fd, 1, 0) == 0;
}

/*
 * Find a server and log in to it.  False: the client has been told why not.
 */
static bool
find_server(POOL_CONNECTION_POOL * pool, StartupPacket *sp, bool reads)
{
	bool		tried[MAX_NUM_BACKENDS] = {false};
	bool		probes = strcmp(sp->user, pool_config->health_check_user) == 0;
	int			node;
	int			i;

	relay.body_len = 0;
	while ((node = choose_server(reads, probes, tried)) >= 0)
	{
		tried[node] = true;
		relay.node = node;
		/* a failover ends those who use the lost server: kill_failover_children() */
		for (i = 0; i < NUM_BACKENDS; i++)
			pool->info[i].load_balancing_node = node;
		pool->info[node].connected = true;
		pool->info[node].client_connection_time = time(NULL);
		pool_get_my_process_info()->reads_from = reads && node != REAL_PRIMARY_NODE_ID ? node + 1 : 0;

		if (CONNECTION_SLOT(pool, node) && !is_quiet(CONNECTION(pool, node)))
			close_server(pool, node);
		if (CONNECTION_SLOT(pool, node))
		{
			relay.server = CONNECTION(pool, node);
			relay.kept = true;
			tell_client('R', "\0\0\0\0", 4);
			return true;
		}
		if (open_server(pool, node, sp, true))
			return true;
		if (CONNECTION_SLOT(pool, node))
			close_server(pool, node);
		if (relay.left)
			return false;
		/* it cannot begin anew with another server */
		if (relay.asked)
			break;
	}
	if (relay.body_len)
	{
		tell_client('E', relay.body, relay.body_len);
		pool_flush(relay.client);
	}
	else
		pool_send_fatal_message(relay.client, sp->major, "57P03",
								reads ? "no server can be reached" : "the primary cannot be reached",
								"", "", __FILE__, __LINE__);
	return false;
}

/* ----------------------------------------------------------------- client */

/*
 * Tell the client of its session.  The key to cancel its statements is its
 * own: the server's is known to those who had the session before.
 */
static void
greet(POOL_CONNECTION_POOL * pool, StartupPacket *sp)
{
	POOL_CONNECTION_POOL_SLOT *slot = CONNECTION_SLOT(pool, relay.node);
	ParamStatus *params = &relay.server->params;
	ConnectionInfo *info = &pool->info[relay.node];
	int			key[2];
	int			i;

	/*
	 * A kept session has the name that it began with.  Names that need quoting
	 * are those of new sessions only: see asks_for_the_same().  The server says
	 * what it has made of the name.
	 */
	if (relay.kept && sp->application_name && !strpbrk(sp->application_name, "'\\"))
	{
		char		statement[256 + 2 * NAMEDATALEN];

		snprintf(statement, sizeof(statement), "SET application_name TO '%.*s'", NAMEDATALEN, sp->application_name);
		if (!command(statement))
			ereport(ERROR,
					(errmsg("the kept session has ended")));
	}

	for (i = 0; i < params->num; i++)
	{
		int			size = htonl(4 + strlen(params->names[i]) + 1 + strlen(params->values[i]) + 1);

		pool_write(relay.client, "S", 1);
		pool_write(relay.client, &size, sizeof(size));
		pool_write(relay.client, params->names[i], strlen(params->names[i]) + 1);
		pool_write(relay.client, params->values[i], strlen(params->values[i]) + 1);
	}
	do
		pool_random(&info->client_key, sizeof(info->client_key));
	while (!info->client_key);
	info->counter++;
	key[0] = slot->pid;
	key[1] = info->client_key;
	tell_client('K', key, sizeof(key));
	tell_client('Z', "I", 1);
	pool_flush(relay.client);
}

/*
 * Answer SHOW pool_nodes and its like, which are questions to pgpool itself.
 */
static bool
is_for_pgpool(char *query, int len)
{
	static const struct
	{
		const char *name;
		void		(*report) (POOL_CONNECTION *, POOL_CONNECTION_POOL *);
	}			reports[] = {
		{"pool_status", config_reporting},
		{"pool_pools", pools_reporting},
		{"pool_processes", processes_reporting},
		{"pool_nodes", nodes_reporting},
		{"pool_version", version_reporting},
		{"pool_cache", cache_reporting},
		{"pool_health_check_stats", show_health_check_stats},
		{"pool_backend_stats", show_backend_stats},
	};
	char		name[64];
	char		setting[64];
	int			i;
	int			main_node = my_main_node_id;
	bool		balances = pool_config->load_balance_mode;
	bool		known = false;

	if (len < 8 || len > 128 || query[len - 1] != '\0')
		return false;
	if (sscanf(query, " %*1[sS]%*1[hH]%*1[oO]%*1[wW] %63[a-zA-Z_] ;", name) != 1)
		*name = '\0';
	if (sscanf(query, " %*1[pP]%*1[gG]%*1[pP]%*1[oO]%*1[oO]%*1[lL] %*1[sS]%*1[hH]%*1[oO]%*1[wW] %63[a-zA-Z_0-9] ;", setting) != 1)
		*setting = '\0';
	if (strncasecmp(name, "pool_", 5) != 0 && !*setting)
		return false;

	/* these functions look for the session's main node */
	my_main_node_id = relay.node;
	/* a choice of a server would look at the primary, which this session may not have */
	pool_config->load_balance_mode = false;
	pool_init_session_context(relay.client, relay.pool);
	pool_config->load_balance_mode = balances;
	pool_set_major_version(PROTO_MAJOR_V3);
	for (i = 0; i < lengthof(reports) && !known; i++)
		if (strcasecmp(name, reports[i].name) == 0)
		{
			reports[i].report(relay.client, relay.pool);
			known = true;
		}
	if (*setting)
	{
		report_config_variable(relay.client, relay.pool, setting);
		known = true;
	}
	pool_session_context_destroy();
	my_main_node_id = main_node;
	/* the context has named another one, and a failover ends who uses the lost server */
	for (i = 0; i < NUM_BACKENDS; i++)
		relay.pool->info[i].load_balancing_node = relay.node;
	return known;
}

/*
 * Have the children end the sessions that they keep; this one does it when its
 * client has left.
 */
void
relay_let_go(void)
{
	int			i;

	for (i = 0; i < pool_config->num_init_children; i++)
		if (process_info[i].pid)
		{
			process_info[i].let_go = true;
			if (process_info[i].status == WAIT_FOR_CONNECT)
				kill(process_info[i].pid, SIGUSR2);
		}
}

/*
 * DROP, CREATE and ALTER DATABASE wait for sessions that are kept: let them go.
 */
static void
make_way(const char *query, int len)
{
	char		start[64];
	char		verb[8];
	char		object[10];

	if (len <= 0 || !strchr("dDcCaA \t\r\n", *query))
		return;
	len = Min(len, sizeof(start) - 1);
	memcpy(start, query, len);
	start[len] = '\0';
	if (sscanf(start, " %7s %9s", verb, object) != 2 || strcasecmp(object, "database") != 0 ||
		(strcasecmp(verb, "drop") != 0 && strcasecmp(verb, "create") != 0 && strcasecmp(verb, "alter") != 0))
		return;
	relay_let_go();
	let_go_elsewhere();
}

/*
 * Whether a statement leaves something that no reset takes away: a parameter of
 * the client's own (with a dot in its name), which current_setting() would show
 * as an empty string and not as NULL, the seed of random(), or a connection of
 * dblink.
 */
static bool
leaves_a_trace(const char *p, int len)
{
	const char *end = p + len;

	for (; end - p > 6; p++)
	{
		const char *name;

		if (end - p >= 14 && strncasecmp(p, "dblink_connect", 14) == 0)
			return true;
		if ((*p | 0x20) != 's' || strncasecmp(p, "set", 3) != 0)
			continue;
		name = p + 3;
		if (end - name >= 4 && strncasecmp(name, "seed", 4) == 0)
			return true;
		if (end - name > 8 && strncasecmp(name, "_config", 7) == 0)
		{
			/* a name that comes as a value may be any */
			for (name += 7; name < end && *name && *name != ','; name++)
				if (*name == '.' || *name == '$')
					return true;
			continue;
		}
		if (!isspace((unsigned char) *name))
			continue;
		do
		{
			while (name < end && isspace((unsigned char) *name))
				name++;
			p = name;
			while (name < end && (isalnum((unsigned char) *name) || *name == '_' || *name == '"'))
				name++;
		} while ((name - p == 5 && strncasecmp(p, "local", 5) == 0) ||
				 (name - p == 7 && strncasecmp(p, "session", 7) == 0));
		if ((name < end && *name == '.') || (name - p == 4 && strncasecmp(p, "seed", 4) == 0))
			return true;
		p--;
	}
	return false;
}

/*
 * Follow the client's messages.  Returns how many of these bytes the server is
 * to get now; what is behind them is held back.
 */
static int
follow_client(char *p, int len)
{
	int			at = 0;

	while (at < len)
	{
		int			size;
		char	   *query;

		if (relay.up_rest > 0)
		{
			int			n = Min(relay.up_rest, len - at);

			relay.up_rest -= n;
			at += n;
			continue;
		}
		if (len - at < HEADER)
			break;
		size = get_int(p + at + 1);
		if (size < 4)
		{
			/* no message: the server may say so */
			relay.broken = true;
			return len;
		}
		switch (p[at])
		{
			case 'X':
				relay.left = true;
				return at;
			case 'Q':
				if (relay.awaited == 0 && !relay.unsynced && at == 0 && len == size + 1 &&
					relay.server->tstate == 'I' && is_for_pgpool(p + HEADER, size - 4))
					return -1;
				query = p + at + HEADER;
				make_way(query, Min(size - 4, p + len - query));
				relay.marked |= leaves_a_trace(query, Min(size - 4, p + len - query));
				/* fallthrough */
			case 'F':
			case 'S':
				relay.awaited++;
				relay.last_request = p[at];
				relay.unsynced = relay.unsynced && p[at] != 'S';
				set_process_status(COMMAND_EXECUTE);
				break;
			case 'P':
				/* behind the statement's name */
				query = memchr(p + at + HEADER, 0, len - at - HEADER);
				if (query++)
				{
					make_way(query, p + len - query);
					relay.marked |= leaves_a_trace(query, p + Min(len, at + 1 + size) - query);
				}
				/* fallthrough */
			case 'B':
			case 'D':
			case 'E':
			case 'C':
			case 'H':
				relay.unsynced = true;
				break;
		}
		relay.up_rest = size - 4;
		at += HEADER;
	}
	return at;
}

/*
 * Follow the server's messages: what it is ready for, and its parameters,
 * which the next client will be told of.
 */
static void
follow_server(char *p, int len)
{
	while (len > 0)
	{
		int			n;

		if (relay.head_len < HEADER)
		{
			n = Min(HEADER - relay.head_len, len);
			memcpy(relay.head + relay.head_len, p, n);
			relay.head_len += n;
			relay.down_rest = relay.head_len == HEADER ? get_int(relay.head + 1) - 4 : 1;
			relay.body_len = 0;
		}
		else
		{
			n = Min(relay.down_rest, len);
			if ((relay.head[0] == 'Z' || relay.head[0] == 'S' || relay.head[0] == 'C') && relay.body_len + n <= SHORT)
			{
				memcpy(relay.body + relay.body_len, p, n);
				relay.body_len += n;
			}
			relay.down_rest -= n;
		}
		p += n;
		len -= n;
		if (relay.down_rest > 0)
			continue;

		if (relay.head[0] == 'Z')
		{
			relay.awaited--;
			relay.server->tstate = relay.body[0];
			if (relay.altered && relay.body[0] == 'I')
			{
				/* kept sessions have the settings of before */
				relay.altered = false;
				relay.marked = true;
				relay_let_go();
				let_go_elsewhere();
			}
			set_process_status(relay.awaited > 0 ? COMMAND_EXECUTE : relay.body[0] == 'I' ? IDLE : IDLE_IN_TRANS);
		}
		else if (relay.head[0] == 'S')
			remember_parameter(relay.body, relay.body_len);
		else if (relay.head[0] == 'C' && relay.body_len > 0 && relay.body[relay.body_len - 1] == '\0' &&
				 (strcmp(relay.body, "ALTER ROLE") == 0 || strcmp(relay.body, "ALTER DATABASE") == 0))
			relay.altered = true;
		else if (relay.head[0] == 'G' && relay.last_request == 'S' && relay.awaited == 1)
		{
			/* COPY IN overreads the Sync that came with it, and wants another */
			relay.awaited = 0;
			relay.unsynced = true;
		}
		relay.head_len = 0;
	}
}

/*
 * Pass on a request to cancel a relayed session's statement.  False: it is
 * for another kind of session.
 */
bool
relay_cancel(CancelPacket * request)
{
	CancelPacket real = *request;
	ConnectionInfo *info = NULL;
	volatile int *cancelling = NULL;
	POOL_CONNECTION *con;
	struct pollfd fd = {-1, POLLIN};
	int			size = htonl(sizeof(size) + sizeof(real));
	int			node = -1;
	int			i;

	for (i = 0; i < pool_config->num_init_children * NUM_BACKENDS && node < 0; i++)
	{
		info = pool_coninfo(i / NUM_BACKENDS, 0, i % NUM_BACKENDS);
		if (info->client_key && info->client_key == request->key && info->pid == request->pid)
		{
			node = i % NUM_BACKENDS;
			cancelling = &process_info[i / NUM_BACKENDS].cancelling;
		}
	}
	if (node < 0)
		return false;

	/* the client may be leaving: keep_server() sees one of the two */
	real.key = info->key;
	__sync_fetch_and_add(cancelling, 1);
	if (info->client_key != request->key)
	{
		__sync_fetch_and_sub(cancelling, 1);
		return true;
	}

	if (*BACKEND_INFO(node).backend_hostname == '/')
		fd.fd = connect_unix_domain_socket(node, false);
	else
		fd.fd = connect_inet_domain_socket(node, false);
	if (fd.fd >= 0)
	{
		con = pool_open(fd.fd, true);
		con->isbackend = 1;
		pool_write_noerror(con, &size, sizeof(size));
		pool_write_noerror(con, &real, sizeof(real));
		/* the server hangs up when it is done, and the client waits for that */
		if (pool_flush_it(con) == 0)
			(void) poll(&fd, 1, FAREWELL_MS);
		pool_close(con);
	}
	__sync_fetch_and_sub(cancelling, 1);
	return true;
}

/* ------------------------------------------------------------ passing on */

/*
 * Returns the number of bytes read, 0 when there are none now, -1 at the end.
 */
static int
take(POOL_CONNECTION * from, char *buf, int size)
{
	int			n;

#ifdef USE_SSL
	if (from->ssl_active > 0)
	{
		ERR_clear_error();
		n = SSL_read(from->ssl, buf, size);
		if (n > 0)
			return n;
		n = SSL_get_error(from->ssl, n);
		return n == SSL_ERROR_WANT_READ || n == SSL_ERROR_WANT_WRITE ? 0 : -1;
	}
#endif
	n = recv(from->fd, buf, size, MSG_DONTWAIT);
	if (n > 0)
		return n;
	return n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : -1;
}

/*
 * Write what the other side has room for.  False when it takes nothing any more.
 */
static bool
give(POOL_CONNECTION * to, Flow *flow)
{
	while (flow->start < flow->end)
	{
		int			n;

#ifdef USE_SSL
		if (to->ssl_active > 0)
		{
			ERR_clear_error();
			n = SSL_write(to->ssl, flow->buf + flow->start, flow->end - flow->start);
			if (n <= 0)
			{
				n = SSL_get_error(to->ssl, n);
				if (n == SSL_ERROR_WANT_READ || n == SSL_ERROR_WANT_WRITE)
					return true;
				flow->start = flow->end = 0;
				return false;
			}
			flow->start += n;
			continue;
		}
#endif
		n = send(to->fd, flow->buf + flow->start, flow->end - flow->start, MSG_DONTWAIT | MSG_NOSIGNAL);
		if (n > 0)
			flow->start += n;
		else if (errno == EAGAIN)
			return true;
		else if (errno != EINTR)
		{
			flow->start = flow->end = 0;
			return false;
		}
	}
	flow->start = flow->end = 0;
	return true;
}

/*
 * Read from the client what the server is to get.
 */
static void
hear_client(void)
{
	int			all;
	int			n;

	memmove(up.buf, up.buf + relay.held_at, relay.held);
	up.start = up.end = relay.held_at = 0;
	n = take(relay.client, up.buf + relay.held, CHUNK - relay.held);
	if (n < 0)
		relay.left = relay.gone = true;
	if (n <= 0)
		return;
	all = relay.held + n;
	n = follow_client(up.buf, all);
	up.end = relay.held_at = Max(n, 0);
	relay.held = n < 0 ? 0 : all - n;
}

/*
 * Pass on what each says until one has left.
 */
static void
pass_on(void)
{
	POOL_CONNECTION *client = relay.client;
	POOL_CONNECTION *server = relay.server;
	bool		ended = false;

	for (;;)
	{
		struct pollfd fds[MAX_NUM_BACKENDS + 2];
		int			nodes[MAX_NUM_BACKENDS];
		int			others = 0;
		bool		listening = up.start == up.end && !relay.left;
		bool		more = listening && (relay.gone || pool_ssl_pending(client));
		int			i;

		if (relay.left && up.start == up.end && (relay.gone || relay.awaited == 0))
			break;
		if (ended && down.start == down.end)
			break;

		/* whoever closes while the server is busy is seen, too */
		fds[0].fd = relay.gone ? -1 : client->fd;
		fds[0].events = POLLRDHUP | (listening ? POLLIN : 0) | (down.start < down.end ? POLLOUT : 0);
		fds[1].events = (down.start == down.end ? POLLIN : 0) | (up.start < up.end ? POLLOUT : 0);
		/* its end would be told of again and again while the client is slow */
		fds[1].fd = ended || !fds[1].events ? -1 : server->fd;
		for (i = 0; i < NUM_BACKENDS; i++)
			if (i != relay.node && CONNECTION_SLOT(relay.pool, i))
			{
				fds[2 + others].fd = CONNECTION(relay.pool, i)->fd;
				fds[2 + others].events = POLLIN;
				nodes[others++] = i;
			}

		i = poll(fds, 2 + others, more ? 0 : relay.gone || ended ? FAREWELL_MS : -1);
		if (i < 0 && errno == EINTR)
			continue;
		if (i < 0 || (i == 0 && !more))
		{
			relay.broken = true;
			break;
		}

		/* a kept session that this client does not use has ended */
		for (i = 0; i < others; i++)
			if (fds[2 + i].revents)
				close_server(relay.pool, nodes[i]);

		if (fds[0].fd >= 0 && fds[0].revents & (POLLRDHUP | POLLHUP | POLLERR))
			relay.gone = true;
		if (fds[1].fd >= 0 && fds[1].revents & (POLLIN | POLLHUP | POLLERR) && down.start == down.end)
		{
			int			n = take(server, down.buf, CHUNK);

			if (n < 0)
				ended = relay.broken = true;
			else
			{
				follow_server(down.buf, n);
				down.start = 0;
				down.end = n;
			}
		}
		if (listening && (more || relay.gone || fds[0].revents & POLLIN))
			hear_client();
		/* a server that takes nothing any more may have last words */
		if (up.start < up.end && (ended || !give(server, &up)))
		{
			up.start = up.end = 0;
			relay.broken = true;
		}
		if (down.start < down.end && !give(client, &down))
			relay.gone = true;
	}
}

/*
 * Whether the server's session is as it was at the beginning, but for what a
 * reset undoes.
 */
static bool
is_idle(void)
{
	return !relay.broken && relay.awaited == 0 && !relay.unsynced && relay.up_rest == 0 &&
		relay.head_len == 0 && relay.server->tstate == 'I';
}

/*
 * No server serves this client any more.
 */
static void
unmark(POOL_CONNECTION_POOL * pool)
{
	int			i;

	for (i = 0; i < NUM_BACKENDS; i++)
		if (pool->info[i].connected)
		{
			pool->info[i].connected = false;
			pool->info[i].client_disconnection_time = time(NULL);
			pool->info[i].client_key = 0;
		}
	pool_get_my_process_info()->reads_from = 0;
}

/*
 * Reset the server's session and keep it, or end it.
 */
static void
keep_server(StartupPacket *sp)
{
	POOL_CONNECTION_POOL *pool = relay.pool;
	int			i;

	/* a late cancellation would meet the next client */
	__sync_synchronize();
	if (pool_get_my_process_info()->cancelling > 0)
		relay.broken = true;

	/* a session keeps its database from being copied or dropped */
	if (!is_idle() || relay.marked || !pool_config->connection_cache || strcmp(sp->database, "template0") == 0 ||
		strcmp(sp->database, "template1") == 0 || strcmp(sp->database, "postgres") == 0 ||
		!command("DISCARD ALL"))
	{
		if (relay.up_rest == 0)
			say_goodbye(relay.server);
		close_server(pool, relay.node);
	}
	for (i = 0; i < NUM_BACKENDS; i++)
		if (CONNECTION_SLOT(pool, i))
			CONNECTION_SLOT(pool, i)->closetime = time(NULL);
	update_pooled_connection_count();
}

/*
 * What pgpool has read of the client beyond its login.
 */
static void
take_over_client(void)
{
	POOL_CONNECTION *client = relay.client;
	int			n;

	memcpy(up.buf, client->hp + client->po, client->len);
	n = follow_client(up.buf, client->len);
	up.end = relay.held_at = Max(n, 0);
	relay.held = n < 0 ? 0 : client->len - n;
	client->len = client->po = 0;
#ifdef USE_SSL
	if (client->ssl_active > 0)
	{
		SSL_set_mode(client->ssl, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
		socket_set_nonblock(client->fd);
	}
#endif
}

/*
 * Whether both have one name, or names by which an application chooses its way:
 * those take turns, and share what is kept.
 */
static bool
is_called_the_same(StartupPacket *one, StartupPacket *other)
{
	char	   *a = one->application_name;
	char	   *b = other->application_name;

	if (!a || !b)
		return a == b;
	return strcmp(a, b) == 0 ||
		(pool_config->redirect_app_names && *a && *b &&
		 regex_array_match(pool_config->redirect_app_names, a) >= 0 &&
		 regex_array_match(pool_config->redirect_app_names, b) >= 0);
}

/*
 * Make the kept sessions this client's.
 */
static void
inherit(POOL_CONNECTION_POOL * pool, StartupPacket *sp)
{
	int			kept = in_use_backend_id(pool);
	MemoryContext old;
	StartupPacket *copy;
	int			i;

	/*
	 * RESET and DISCARD ALL give a session the name back that it began with:
	 * it has to be this client's.
	 */
	if (kept >= 0 && (pool_get_my_process_info()->let_go ||
					  !CONNECTION_SLOT(pool, kept)->sp || !asks_for_the_same(sp, CONNECTION_SLOT(pool, kept)->sp) ||
					  !is_called_the_same(sp, CONNECTION_SLOT(pool, kept)->sp)))
	{
		relay_close_servers();
		kept = -1;
	}
	if (kept < 0)
		return;
	old = MemoryContextSwitchTo(TopMemoryContext);
	copy = StartupPacketCopy(sp);
	MemoryContextSwitchTo(old);
	pool_free_startup_packet(CONNECTION_SLOT(pool, kept)->sp);
	for (i = 0; i < NUM_BACKENDS; i++)
		if (CONNECTION_SLOT(pool, i))
		{
			CONNECTION_SLOT(pool, i)->sp = copy;
			CONNECTION_SLOT(pool, i)->closetime = 0;
		}
}

/*
 * Serve this client to its end.
 */
void
relay_session(POOL_CONNECTION * client, StartupPacket *sp, bool reads)
{
	POOL_CONNECTION_POOL *pool = pool_connection_pool;
	char		title[256];

	memset(&relay, 0, offsetof(Relay, head));
	up.start = up.end = down.start = down.end = 0;
	relay.client = client;
	relay.pool = pool;
	relay.node = -1;

	PG_TRY();
	{
		/* a kept session is for those whom pgpool has asked for their password */
		if (!client->frontend_authenticated)
		{
			relay_close_servers();
			relay.marked = true;
		}
		inherit(pool, sp);
		if (find_server(pool, sp, reads))
		{
			greet(pool, sp);
			pool_get_my_process_info()->connected = 1;
			snprintf(title, sizeof(title), "%s %s %s idle", sp->user, sp->database, remote_ps_data);
			set_ps_display(title, false);
			set_process_status(IDLE);
			/* at exit pgpool says goodbye to its servers, which must not end up within a message */
			relay.server->no_forward = 1;
			down.start = down.end = 0;
			take_over_client();
			socket_set_nonblock(relay.server->fd);
			pass_on();
			socket_unset_nonblock(relay.server->fd);
			relay.server->no_forward = 0;
			unmark(pool);
			client_has_left();
			keep_server(sp);
		}
		else
		{
			unmark(pool);
			client_has_left();
		}
	}
	PG_CATCH();
	{
		if (relay.node >= 0 && CONNECTION_SLOT(pool, relay.node))
			close_server(pool, relay.node);
		unmark(pool);
		PG_RE_THROW();
	}
	PG_END_TRY();
}
