/*
 * relay.c
 *
 * Relay a client's session to one backend, as a session pooler does.
 *
 * SQL is not parsed. The relay tracks message boundaries, to know when the
 * client disconnects and whether the backend has answered every request.
 *
 * Each client gets a new backend connection, which is closed when it leaves.
 * So PostgreSQL decides every login.
 *
 * Before a switchover, and when the pod terminates, the pooler agent has the
 * sessions drained: each stops forwarding requests between two transactions.
 */
#include "config.h"

#include <arpa/inet.h>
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
#include "auth/pool_auth.h"
#include "auth/pool_passwd.h"
#include "auth/scram.h"
#include "context/pool_process_context.h"
#include "context/pool_session_context.h"
#include "parser/nodes.h"
#include "parser/parser.h"
#include "pool_config_variables.h"
#include "protocol/gate.h"
#include "protocol/pool_connection_pool.h"
#include "protocol/pool_pg_utils.h"
#include "protocol/pool_process_query.h"
#include "protocol/relay.h"
#include "protocol/superusers.h"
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

#define HEADER		5			/* message type byte and length word */
#define CHUNK		65536
#define SHORT		8192		/* longer message bodies are not inspected */
#define TIMEOUT_MS	5000		/* timeout for a cancel, or a closing peer */
#define AUTHENTICATED	(-1)	/* no further authentication request is due */

/* How a drain chooses the moment to stop a session; see may_stop() */
#define QUIET_MS	100			/* a client this quiet has no request to follow */
#define CHECKED_MS	300			/* the same, after a connection check */
#define MAX_EXTRA	4			/* requests that may pass after a check */

/* Bytes received from one side and not yet sent to the other */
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
	int			held;			/* bytes held back: part of a header, or see parked */
	int			held_at;		/* offset of those bytes in up.buf */
	int64		up_rest;		/* bytes left of the current message */
	int			awaited;		/* ReadyForQuery messages that are still due */
	char		last_request;	/* type of the last message that asked for one */
	bool		unsynced;		/* an extended query has not had its Sync yet */
	bool		broken;			/* the backend connection has failed */
	bool		auth_started;			/* the backend has sent the client an auth request */
	bool		left;			/* nothing more will be read from the client */
	bool		gone;			/* the client has closed its socket */

	/* login */
	bool		as_primary;		/* the backend is the primary */
	bool		monitors;		/* the client is pgpool's monitoring user */
	bool		overtaken;		/* a failover of pgpool came before the login */

	/* drain */
	bool		exempt;			/* it monitors or replicates, and is not drained */
	int64		draining_since; /* 0 if no drain is requested */
	bool		closing;		/* the drain ends with closing the session */
	bool		stopped;		/* the agent takes this session for quiet */
	bool		parked;			/* the held bytes begin a request that must wait */
	int			extra;			/* requests that have passed after a check */
	int64		answered_at;	/* time of the last ReadyForQuery */
	int			seen;			/* SEEN_ bits since the backend was last idle */
	bool		checked;		/* the last exchange announces a transaction */

	/* server to client */
	int			head_len;
	int64		down_rest;
	int			body_len;
	char		head[HEADER];
	char		body[SHORT];
}			Relay;

#define SEEN_PARSE			0x01
#define SEEN_COMMAND		0x02
#define SEEN_EMPTY_QUERY	0x04
#define SEEN_ONE			0x08	/* the row that SELECT 1 returns */
#define SEEN_TRANSACTION	0x10
#define SEEN_SETTING		0x20	/* SET or SHOW */

static Flow up;
static Flow down;
static Relay relay;

static int	read_some(POOL_CONNECTION * from, char *buf, int size);
static void mark_disconnected(POOL_CONNECTION_POOL * pool);
static bool is_idle(void);
static bool write_some(POOL_CONNECTION * to, Flow *flow);

static bool
is_up(int node)
{
	BACKEND_STATUS status = BACKEND_INFO(node).backend_status;

	return status == CON_UP || status == CON_CONNECT_WAIT;
}

/*
 * Return whether this session is relayed. Every session is, unless
 * app_name_redirect_preference_list sends its application_name to the
 * standbys. pgpool parses the statements of those sessions and splits reads
 * from writes.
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
	pool_sigset_t oldmask;

	POOL_SETMASK2(&BlockSig, &oldmask);
	CONNECTION_SLOT(pool, node) = NULL;
	pool_free_startup_packet(slot->sp);
	pool_close(slot->con);
	pfree(slot);
	memset(&pool->info[node], 0, sizeof(ConnectionInfo));
	POOL_SETMASK(&oldmask);
}

/*
 * Send Terminate without blocking. Errors are ignored, because the caller
 * closes the connection anyway.
 */
static void
send_terminate(POOL_CONNECTION * server)
{
	socket_set_nonblock(server->fd);
	if (server->ssl_active > 0)
		(void) SSL_write(server->ssl, "X\0\0\0\4", HEADER);
	else
		(void) send(server->fd, "X\0\0\0\4", HEADER, MSG_NOSIGNAL);
}

/*
 * Return whether this client's sessions must all reach one standby. Those of
 * pg_dump --jobs share a snapshot, which exists on one instance only.
 */
static bool
shares_snapshot(StartupPacket *sp)
{
	return sp->application_name && strncmp(sp->application_name, "pg_dump", 7) == 0;
}

/*
 * Choose a backend that has not been tried yet; return -1 if there is none.
 *
 * A session on read_port gets a standby, chosen by weight, or else the
 * primary. Other sessions get the primary. Only pgpool's monitoring user may
 * fall back to a standby when there is no primary.
 *
 * pinned: take the last standby that has a weight, as every other pooler pod
 * does too. That is a read replica if there is one.
 */
static int
choose_server(bool reads, bool any_backend, bool pinned, const bool *tried)
{
	int			primary = REAL_PRIMARY_NODE_ID;
	int			last = -1;
	double		total = 0;
	double		r;
	int			i;

	if (primary >= 0 && (!is_up(primary) || tried[primary] || (!any_backend && !gate_admits(primary))))
		primary = -1;
	if (primary >= 0 && !(reads && pool_config->load_balance_mode))
		return primary;
	if (!(reads && pool_config->load_balance_mode) && !any_backend)
		return -1;

	for (i = 0; i < NUM_BACKENDS; i++)
		if (i != REAL_PRIMARY_NODE_ID && is_up(i) && !tried[i] && BACKEND_INFO(i).backend_weight > 0)
		{
			total += BACKEND_INFO(i).backend_weight;
			last = i;
		}
	if (pinned && last >= 0)
		return last;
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
 * Read the backend's next message during the login. Return false if the
 * connection closes or the message is malformed.
 */
static bool
read_message(char *kind, char **body, int *len)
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
		n = pool_ssl_pending(relay.server) ? 1 : poll(&fd, 1, -1);
		if (n < 0 && errno == EINTR)
			continue;
		if (n <= 0)
			return false;
		socket_set_nonblock(relay.server->fd);
		n = read_some(relay.server, down.buf + have, CHUNK - have);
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
 * Return the request that must follow this one in a SCRAM exchange. Fail if the
 * backend has sent another than the expected one: it could ask for the password
 * itself, or skip the proof that it knows the role's verifier.
 */
static int
next_scram_request(const char *body, int len, int expected)
{
	if (len < 4 || get_int(body) != expected)
		ereport(ERROR,
				(errmsg("DB node %d does not authenticate with SCRAM-SHA-256", relay.node)));
	switch (expected)
	{
		case AUTH_REQ_SASL:
			return AUTH_REQ_SASL_CONT;
		case AUTH_REQ_SASL_CONT:
			return AUTH_REQ_SASL_FIN;
		case AUTH_REQ_SASL_FIN:
			return AUTH_REQ_OK;
	}
	return AUTHENTICATED;
}

/*
 * Answer a request of the backend's SCRAM exchange with the password from
 * pool_passwd. A wrong signature of the backend raises an error.
 */
static void
authenticate(char *body, int len, void **scram)
{
	bool		first = get_int(body) == AUTH_REQ_SASL;
	char	   *answer;
	int			answer_len;
	bool		done,
				success;

	if (first)
		*scram = pg_fe_scram_init(relay.client->username, stored_password(relay.client));
	pg_fe_scram_exchange(*scram, first ? NULL : pnstrdup(body + 4, len - 4), len - 4, &answer, &answer_len, &done, &success);
	if (done && !success)
		ereport(ERROR,
				(errmsg("the SCRAM exchange with DB node %d has failed", relay.node)));
	if (answer)
		send_password(first ? SCRAM_SHA_256_NAME : NULL, answer, answer_len);
}

static void
send_to_client(char kind, const void *body, int len)
{
	int			size = htonl(len + 4);

	pool_write(relay.client, &kind, 1);
	pool_write(relay.client, &size, sizeof(size));
	pool_write(relay.client, (void *) body, len);
}

/*
 * Forward the backend's authentication request to the client, and the client's
 * response to the backend. This serves roles that are not in pool_passwd, such
 * as those made with CREATE ROLE.
 */
static void
forward_authentication(char *question, int len)
{
	static const char unbound[] = "\0\0\0\12" SCRAM_SHA_256_NAME "\0";
	char		answer[SHORT];
	char		kind;
	int			size;

	relay.auth_started = true;
	/* libpq without TLS rejects an offer of channel binding, so remove it */
	if (get_int(question) == AUTH_REQ_SASL && relay.client->ssl_active <= 0)
		send_to_client('R', unbound, sizeof(unbound));
	else
		send_to_client('R', question, len);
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
 * Make the main process and the agent see this session before it uses its
 * backend. Return false if a failover or a drain has come first.
 */
static bool
claim_server(void)
{
	if (!relay.monitors)
		gate_mark_busy(relay.as_primary ? BUSY_ON_PRIMARY : BUSY_ON_STANDBY);
	if (relay.as_primary && !relay.monitors && !gate_admits(relay.node))
		return false;
	relay.overtaken = !gate_claim(relay.node, relay.as_primary);
	return !relay.overtaken;
}

/*
 * Connect and log in to a backend, up to its first ReadyForQuery. On failure,
 * the backend's ErrorResponse, if any, is left in relay.body.
 */
static bool
open_server(POOL_CONNECTION_POOL * pool, int node, StartupPacket *sp)
{
	MemoryContext old = CurrentMemoryContext;
	POOL_CONNECTION_POOL_SLOT *slot;
	ConnectionInfo *info = &pool->info[node];
	int			fd;
	char		kind;
	char	   *body;
	int			len;
	int			expected = AUTH_REQ_SASL;
	void	   *scram = NULL;

	if (*BACKEND_INFO(node).backend_hostname == '/')
		fd = connect_unix_domain_socket(node, false);
	else
		fd = connect_inet_domain_socket(node, false);
	if (fd < 0)
		return false;
	/* only now, so that a login that tries a dead node survives the failover */
	if (!claim_server())
	{
		close(fd);
		return false;
	}

	MemoryContextSwitchTo(TopMemoryContext);
	slot = palloc0(sizeof(POOL_CONNECTION_POOL_SLOT));
	slot->sp = StartupPacketCopy(sp);
	slot->con = pool_open(fd, true);
	pool_init_params(&slot->con->params);
	slot->con->isbackend = 1;
	slot->con->con_info = info;
	pool_set_db_node_id(slot->con, node);
	CONNECTION_SLOT(pool, node) = slot;
	MemoryContextSwitchTo(old);
	relay.server = slot->con;
	down.start = down.end = 0;
	if (!pool_ssl_connect(slot->con))
		return false;
	send_startup_packet(slot);

	while (read_message(&kind, &body, &len))
	{
		switch (kind)
		{
			case 'R':
				expected = next_scram_request(body, len, expected);
				if (expected == AUTHENTICATED)
				{
					relay.auth_started = true;
					send_to_client('R', "\0\0\0\0", 4);
				}
				else if (relay.client->frontend_authenticated)
					authenticate(body, len, &scram);
				else
					forward_authentication(body, len);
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
				if (expected != AUTHENTICATED)
					return false;
				slot->con->tstate = 'I';
				if (scram)
					pg_fe_scram_free(scram);
				return true;
			case 'E':
				relay.body_len = Min(len, SHORT);
				memcpy(relay.body, body, relay.body_len);
				if (relay.auth_started)
				{
					send_to_client('E', body, len);
					pool_flush(relay.client);
					relay.left = true;
				}
				return false;
			case 'N':
				if (expected == AUTHENTICATED)
					send_to_client('N', body, len);
				break;
		}
	}
	return false;
}

/*
 * Choose a backend, and log in to it.
 */
static bool
try_servers(POOL_CONNECTION_POOL * pool, StartupPacket *sp, bool reads)
{
	bool		tried[MAX_NUM_BACKENDS] = {false};
	int			node;
	int			i;

	relay.as_primary = relay.overtaken = false;
	relay.body_len = 0;
	while ((node = choose_server(reads, relay.monitors, shares_snapshot(sp), tried)) >= 0)
	{
		tried[node] = true;
		relay.node = node;
		/* pgpool's primary may have changed since choose_server() read it */
		relay.as_primary = node == REAL_PRIMARY_NODE_ID || !(reads || relay.monitors);
		/*
		 * kill_failover_children() finds the users of a failed backend by this
		 */
		for (i = 0; i < NUM_BACKENDS; i++)
			pool->info[i].load_balancing_node = node;
		pool->info[node].connected = true;
		pool->info[node].client_connection_time = time(NULL);
		pool_get_my_process_info()->reads_from = reads && node != REAL_PRIMARY_NODE_ID ? node + 1 : 0;

		if (open_server(pool, node, sp))
			return true;
		if (CONNECTION_SLOT(pool, node))
			close_server(pool, node);
		gate_release();
		/* the client cannot restart its authentication with another backend */
		if (relay.auth_started || relay.overtaken)
			break;
	}
	return false;
}

/*
 * Return whether the primary has refused the login for a reason that the next
 * primary would have too: any but "starting up" and "shutting down" (57P0x).
 */
static bool
is_refused_for_good(void)
{
	return relay.as_primary && relay.body_len > 0 && !memmem(relay.body, relay.body_len, "\0C57P0", 6);
}

/*
 * Get a backend connection, and wait for the next primary if necessary. On
 * failure, send the client an error and return false.
 */
static bool
find_server(POOL_CONNECTION_POOL * pool, StartupPacket *sp, bool reads)
{
	LoginWait	wait;

	gate_begin_wait(&wait);
	while (!try_servers(pool, sp, reads))
	{
		mark_disconnected(pool);
		if (relay.left)
			return false;
		/* the agent's probe must learn at once that no backend works */
		if (relay.auth_started || is_refused_for_good() || (relay.monitors && !relay.overtaken))
			goto refuse;
		if (!gate_wait(relay.client, &wait, reads, relay.overtaken))
			goto refuse;
		follow_failover();
	}
	return true;

refuse:
	if (wait.displaced)
		return false;
	if (relay.body_len)
	{
		send_to_client('E', relay.body, relay.body_len);
		pool_flush(relay.client);
	}
	else
		pool_send_fatal_message(relay.client, sp->major, "57P03",
								reads ? "no server can be reached" : "the primary cannot be reached",
								"", "", __FILE__, __LINE__);
	return false;
}

/* ------------------------------------------------------------------ drain */

/*
 * Note a complete message from the backend, to recognise the exchanges that a
 * client follows at once with a transaction, and whose success it relies on:
 *
 * - a connection pool's check: an empty query, or SELECT 1 by itself
 * - a statement that was only prepared, as by lib/pq before each execution
 *
 * The replies show these even if the client runs them as prepared statements.
 *
 * SET and SHOW do not use up a check. Drivers send them between the check and
 * BEGIN, as psycopg2 does for a connection that has an isolation level.
 */
static void
note_reply(char kind, const char *body, int len)
{
	if (kind == '1')
		relay.seen |= SEEN_PARSE;
	else if (kind == 'C' && ((len == 4 && memcmp(body, "SET", 4) == 0) ||
							 (len == 5 && memcmp(body, "SHOW", 5) == 0)))
		relay.seen |= SEEN_SETTING;
	else if (kind == 'C' || kind == 'E')
		relay.seen |= SEEN_COMMAND;
	else if (kind == 'I')
		relay.seen |= SEEN_EMPTY_QUERY;
	else if (kind == 'D' && ((len == 7 && memcmp(body, "\0\1\0\0\0\1" "1", 7) == 0) ||
							 (len == 10 && memcmp(body, "\0\1\0\0\0\4\0\0\0\1", 10) == 0)))
		relay.seen |= SEEN_ONE;
	else if (kind == 'Z' && *body != 'I')
		relay.seen |= SEEN_TRANSACTION;
	else if (kind == 'Z')
	{
		if ((relay.seen & ~(SEEN_PARSE | SEEN_ONE)) != SEEN_SETTING)
			relay.checked = (relay.seen & SEEN_EMPTY_QUERY) || relay.seen == SEEN_PARSE ||
				(relay.seen & (SEEN_ONE | SEEN_TRANSACTION)) == SEEN_ONE;
		relay.seen = 0;
		relay.answered_at = monotonic_ms();
	}
	else if (kind == 'W')
	{
		/* a replication stream has no end, so the agent must not wait for one */
		relay.exempt = true;
		relay.draining_since = 0;
		gate_mark_quiet();
	}
}

/*
 * Return for how many more milliseconds an idle session's client may be about
 * to continue its work.
 */
static int
ms_until_quiet(void)
{
	return Max(0, relay.answered_at + (relay.checked ? CHECKED_MS : QUIET_MS) - monotonic_ms());
}

/*
 * Return whether a drain may stop this idle session.
 *
 * The best moment is when the client is quiet: a pool then checks the
 * connection before its next use. A client that is never quiet is stopped
 * after any exchange but a check, so that its next check is what fails.
 */
static bool
may_stop(void)
{
	if (ms_until_quiet() == 0)
		return true;
	return monotonic_ms() - relay.draining_since >= QUIET_MS && (!relay.checked || relay.extra >= MAX_EXTRA);
}

/*
 * Return whether a message of this type has to wait because of a drain.
 */
static bool
must_park(char kind)
{
	if (!relay.draining_since || kind == 'X')
		return false;
	if (relay.stopped)
		return true;
	if (relay.unsynced || relay.gone || (kind != 'Q' && kind != 'P' && kind != 'B'))
		return false;
	/* in a pipeline, only the replies show whether a transaction has ended */
	if (relay.awaited > 0)
		return true;
	if (relay.server->tstate != 'I')
		return false;
	if (may_stop())
		return true;
	relay.extra += monotonic_ms() - relay.draining_since >= QUIET_MS;
	return false;
}

static void
mark_busy(void)
{
	if (relay.exempt)
		return;
	gate_mark_busy(relay.as_primary ? BUSY_ON_PRIMARY : BUSY_ON_STANDBY);
	if (relay.as_primary)
		gate_mark_busy(ntohl(CONNECTION_SLOT(relay.pool, relay.node)->pid));
}

/*
 * Make a session whose standby was promoted take part in the next switchover.
 */
static void
follow_promotion(void)
{
	if (!relay.as_primary && relay.node == REAL_PRIMARY_NODE_ID)
	{
		relay.as_primary = true;
		mark_busy();
	}
}

/*
 * Return whether the client has just cancelled a statement that a pause holds.
 */
static bool
is_held_statement_cancelled(void)
{
	ProcessInfo *me = pool_get_my_process_info();

	if (!me->cancelled)
		return false;
	me->cancelled = false;
	return relay.stopped && relay.parked;
}

/*
 * Begin or end a drain, as the agent's flags say.
 */
static void
read_drain_flags(void)
{
	/* lock first: the agent raises a flag first, and then looks for locks */
	if (relay.stopped)
		mark_busy();
	relay.closing = gate_is_raised(GATE_CLOSE);
	if (relay.closing || (relay.as_primary && gate_is_raised(GATE_PAUSE)))
	{
		if (!relay.draining_since)
			relay.draining_since = monotonic_ms();
		if (relay.stopped && !relay.closing)
			gate_mark_quiet();
		return;
	}
	relay.draining_since = relay.extra = 0;
	relay.stopped = false;
}

/*
 * Close a stopped session as PostgreSQL does at a shutdown. A request that
 * arrives meanwhile is discarded: closing a socket with unread data would
 * reset the connection, and the client might not get the error.
 */
static void
close_stopped_session(const char *why)
{
	char		error[128];
	int			len = 1 + snprintf(error, sizeof(error), "SFATAL%cVFATAL%cC57P01%cMterminating connection because %s%c", 0, 0, 0, why, 0);
	struct pollfd fd = {relay.client->fd, POLLIN};
	int			size = htonl(len + 4);
	int64		until = monotonic_ms() + QUIET_MS;

	down.buf[0] = 'E';
	memcpy(down.buf + 1, &size, sizeof(size));
	memcpy(down.buf + HEADER, error, len);
	down.start = 0;
	down.end = HEADER + len;
	(void) write_some(relay.client, &down);
	shutdown(fd.fd, SHUT_WR);
	while (monotonic_ms() < until && poll(&fd, 1, QUIET_MS) > 0 && recv(fd.fd, up.buf, CHUNK, MSG_DONTWAIT) > 0)
		;
}

/*
 * Stop a draining session if this is the moment. Return how long to sleep
 * before the next call, in milliseconds, or -1 to sleep until something happens.
 *
 * A paused session stays open. The primary's shutdown closes it, and if the
 * switchover is called off, it continues without an error.
 */
static int
advance_drain(void)
{
	if (!relay.draining_since || relay.stopped || !is_idle() || up.start < up.end || down.start < down.end)
		return -1;
	if (!may_stop())
		return Min(ms_until_quiet(), QUIET_MS / 4);
	relay.stopped = true;
	if (!relay.closing)
		gate_mark_quiet();
	return -1;
}

/* ----------------------------------------------------------------- client */

/*
 * Send the client ParameterStatus, BackendKeyData and ReadyForQuery.
 */
static void
send_session_start(POOL_CONNECTION_POOL * pool)
{
	POOL_CONNECTION_POOL_SLOT *slot = CONNECTION_SLOT(pool, relay.node);
	ParamStatus *params = &relay.server->params;
	ConnectionInfo *info = &pool->info[relay.node];
	int			key[2];
	int			i;

	for (i = 0; i < params->num; i++)
	{
		int			size = htonl(4 + strlen(params->names[i]) + 1 + strlen(params->values[i]) + 1);

		pool_write(relay.client, "S", 1);
		pool_write(relay.client, &size, sizeof(size));
		pool_write(relay.client, params->names[i], strlen(params->names[i]) + 1);
		pool_write(relay.client, params->values[i], strlen(params->values[i]) + 1);
	}
	info->client_key = slot->key;
	info->counter++;
	key[0] = slot->pid;
	key[1] = info->client_key;
	send_to_client('K', key, sizeof(key));
	send_to_client('Z', "I", 1);
	pool_flush(relay.client);
}

/*
 * Answer SHOW pool_nodes and the other commands that address pgpool itself.
 * Return false for any other query.
 */
static bool
answer_pgpool_command(char *query, int len)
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

	/* the report functions use the session's main node */
	my_main_node_id = relay.node;
	/*
	 * load balancing would access the primary, to which this session may have
	 * no connection
	 */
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
	/*
	 * The session context changed load_balancing_node. Restore it, because a
	 * failover uses it to find the sessions on the failed backend.
	 */
	for (i = 0; i < NUM_BACKENDS; i++)
		relay.pool->info[i].load_balancing_node = relay.node;
	return known;
}

/*
 * Track the client's messages. Return how many of these bytes to forward now;
 * the caller holds back the rest. Return -1 if pgpool has answered the query
 * itself.
 */
static int
track_client(char *p, int len)
{
	int			at = 0;

	while (at < len)
	{
		int			size;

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
			/*
			 * invalid length: forward the bytes and let the backend report it
			 */
			relay.broken = true;
			return len;
		}
		if (must_park(p[at]))
		{
			relay.parked = true;
			break;
		}
		switch (p[at])
		{
			case 'X':
				relay.left = true;
				return at;
			case 'Q':
				if (relay.awaited == 0 && !relay.unsynced && at == 0 && len == size + 1 &&
					relay.server->tstate == 'I' && answer_pgpool_command(p + HEADER, size - 4))
					return -1;
				/* fallthrough */
			case 'F':
			case 'S':
				relay.awaited++;
				relay.last_request = p[at];
				relay.unsynced = relay.unsynced && p[at] != 'S';
				set_process_status(COMMAND_EXECUTE);
				break;
			case 'P':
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
 * Track the backend's messages, for its transaction state and for a drain.
 */
static void
track_server(char *p, int len)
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
			if ((relay.head[0] == 'Z' || relay.head[0] == 'C' ||
				 (relay.head[0] == 'D' && get_int(relay.head + 1) <= 14)) &&
				relay.body_len + n <= SHORT)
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

		note_reply(relay.head[0], relay.body, relay.body_len);
		if (relay.head[0] == 'Z')
		{
			relay.awaited--;
			relay.server->tstate = relay.body[0];
			set_process_status(relay.awaited > 0 ? COMMAND_EXECUTE : relay.body[0] == 'I' ? IDLE : IDLE_IN_TRANS);
		}
		else if (relay.head[0] == 'G' && relay.last_request == 'S' && relay.awaited == 1)
		{
			/*
			 * COPY IN ignores the Sync that was sent with it, and needs
			 * another
			 */
			relay.awaited = 0;
			relay.unsynced = true;
		}
		relay.head_len = 0;
	}
}

/*
 * Forward a cancel request to the backend of a relayed session. Return false
 * if no relayed session in this pod has that key.
 */
bool
relay_cancel(CancelPacket * request)
{
	int			child = -1;
	POOL_CONNECTION *con;
	struct pollfd fd = {-1, POLLIN};
	int			size = htonl(sizeof(size) + sizeof(*request));
	int			node = -1;
	int			i;

	for (i = 0; i < pool_config->num_init_children * NUM_BACKENDS && node < 0; i++)
	{
		ConnectionInfo *info = pool_coninfo(i / NUM_BACKENDS, 0, i % NUM_BACKENDS);

		if (info->client_key && info->client_key == request->key && info->pid == request->pid)
		{
			node = i % NUM_BACKENDS;
			child = i / NUM_BACKENDS;
		}
	}
	if (node < 0)
		return false;

	/* the backend cannot cancel a statement that it has not received */
	if (gate_is_raised(GATE_PAUSE))
	{
		process_info[child].cancelled = true;
		gate_wake(child);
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
		pool_write_noerror(con, request, sizeof(*request));
		/*
		 * wait until the backend closes, which tells the client that it is
		 * done
		 */
		if (pool_flush_it(con) == 0)
			(void) poll(&fd, 1, TIMEOUT_MS);
		pool_close(con);
	}
	return true;
}

/* ------------------------------------------------------------- relay loop */

/*
 * Read without blocking. Return the number of bytes, 0 if none are available,
 * or -1 if the connection is closed.
 */
static int
read_some(POOL_CONNECTION * from, char *buf, int size)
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
 * Write as much as possible without blocking. Return false if the connection
 * is closed.
 */
static bool
write_some(POOL_CONNECTION * to, Flow *flow)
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
 * Move the bytes that were held back to the start of the empty buffer.
 */
static void
rewind_up(void)
{
	memmove(up.buf, up.buf + relay.held_at, relay.held);
	up.start = up.end = relay.held_at = 0;
}

/*
 * Queue the first "all" bytes of the buffer for the backend, or hold them back.
 */
static void
queue_for_server(int all)
{
	int			n;

	relay.parked = false;
	n = track_client(up.buf, all);
	up.end = relay.held_at = Max(n, 0);
	relay.held = n < 0 ? 0 : all - n;
}

/*
 * Read from the client into the buffer for the backend.
 */
static void
read_from_client(void)
{
	int			n;

	rewind_up();
	n = read_some(relay.client, up.buf + relay.held, CHUNK - relay.held);
	if (n < 0)
		relay.left = relay.gone = true;
	if (n > 0)
		queue_for_server(relay.held + n);
}

/*
 * Relay bytes in both directions until one side disconnects.
 */
static void
relay_loop(void)
{
	POOL_CONNECTION *client = relay.client;
	POOL_CONNECTION *server = relay.server;
	bool		ended = false;
	sigset_t	before;

	gate_defer_wakeups(&before);
	for (;;)
	{
		struct pollfd fds[4];
		bool		listening;
		bool		more;
		bool		cancelled = is_held_statement_cancelled();
		int			drain_ms = advance_drain();
		int			i;

		follow_promotion();
		if (relay.stopped && (relay.closing || cancelled) && !ended && down.start == down.end && relay.head_len == 0)
		{
			close_stopped_session(cancelled ? "a statement was canceled during a switchover" : "the pooler is shutting down");
			break;
		}
		if (relay.parked && up.start == up.end)
		{
			rewind_up();
			queue_for_server(relay.held);
			/* the request has not reached the backend, and never will */
			relay.left |= relay.parked && relay.gone;
			if (relay.parked && !relay.stopped && is_idle() && down.start == down.end)
				drain_ms = 0;
		}
		listening = up.start == up.end && !relay.left && !relay.parked;
		more = listening && (relay.gone || pool_ssl_pending(client));

		if (relay.left && up.start == up.end && (relay.gone || relay.awaited == 0))
			break;
		if (ended && down.start == down.end)
			break;

		/*
		 * POLLRDHUP detects a client that disconnects while the backend is
		 * busy
		 */
		fds[0].fd = relay.gone ? -1 : client->fd;
		fds[0].events = POLLRDHUP | (listening ? POLLIN : 0) | (down.start < down.end ? POLLOUT : 0);
		fds[1].events = (down.start == down.end ? POLLIN : 0) | (up.start < up.end ? POLLOUT : 0);
		/*
		 * do not poll a closed backend: that would spin while the client is
		 * slow
		 */
		fds[1].fd = ended || !fds[1].events ? -1 : server->fd;
		/* watch only the flags that are down: a raised one would not let us sleep */
		fds[2].fd = relay.exempt || !relay.as_primary || relay.closing ? -1 : gate_fd(relay.draining_since ? GATE_OPEN : GATE_PAUSE);
		fds[3].fd = relay.exempt || relay.closing ? -1 : gate_fd(GATE_CLOSE);
		fds[2].events = fds[3].events = POLLIN;

		i = gate_poll(fds, lengthof(fds), more ? 0 : relay.gone || ended ? TIMEOUT_MS : drain_ms, &before);
		if (i < 0 && errno == EINTR)
			continue;
		if (i < 0 || (i == 0 && !more && (relay.gone || ended)))
		{
			relay.broken = true;
			break;
		}

		if (fds[2].revents || fds[3].revents)
			read_drain_flags();

		if (fds[0].fd >= 0 && fds[0].revents & (POLLRDHUP | POLLHUP | POLLERR))
			relay.gone = true;
		if (fds[1].fd >= 0 && fds[1].revents & (POLLIN | POLLHUP | POLLERR) && down.start == down.end)
		{
			int			n = read_some(server, down.buf, CHUNK);

			if (n < 0)
				ended = relay.broken = true;
			else
			{
				track_server(down.buf, n);
				down.start = 0;
				down.end = n;
			}
		}
		if (listening && (more || relay.gone || fds[0].revents & POLLIN))
			read_from_client();
		/* a backend that accepts no more input may still have sent an error */
		if (up.start < up.end && (ended || !write_some(server, &up)))
		{
			up.start = up.end = 0;
			relay.broken = true;
		}
		if (down.start < down.end && !write_some(client, &down))
			relay.gone = true;
	}
	sigprocmask(SIG_SETMASK, &before, NULL);
}

/*
 * Return whether the backend session is idle, with no open transaction and no
 * partial or unanswered message.
 */
static bool
is_idle(void)
{
	return !relay.broken && relay.awaited == 0 && !relay.unsynced && relay.up_rest == 0 &&
		relay.head_len == 0 && relay.server->tstate == 'I';
}

/*
 * Record in shared memory that this child process has no client.
 */
static void
mark_disconnected(POOL_CONNECTION_POOL * pool)
{
	int			i;

	for (i = 0; i < NUM_BACKENDS; i++)
		if (pool->info[i].connected)
		{
			pool->info[i].connected = false;
			pool->info[i].client_disconnection_time = time(NULL);
			pool->info[i].client_key = 0;
		}
	gate_release();
	pool_get_my_process_info()->reads_from = 0;
}

/*
 * Take over the bytes that pgpool has already read from the client after the
 * login, and prepare a TLS connection for non-blocking use.
 */
static void
take_over_client(void)
{
	POOL_CONNECTION *client = relay.client;

	memcpy(up.buf, client->hp + client->po, client->len);
	queue_for_server(client->len);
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
 * Serve a client until it disconnects. "reads" is true on read_port.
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
	relay.monitors = relay.exempt = strcmp(sp->user, pool_config->health_check_user) == 0;

	PG_TRY();
	{
		if (find_server(pool, sp, reads))
		{
			refuse_superuser(client, relay.server);
			mark_busy();
			send_session_start(pool);
			/* a pool does not check a connection that it has just opened */
			relay.checked = true;
			relay.answered_at = monotonic_ms();
			pool_get_my_process_info()->connected = 1;
			snprintf(title, sizeof(title), "%s %s %s idle", sp->user, sp->database, remote_ps_data);
			set_ps_display(title, false);
			set_process_status(IDLE);
			/*
			 * pgpool must not send its Terminate at exit in the middle of a
			 * message
			 */
			relay.server->no_forward = 1;
			down.start = down.end = 0;
			take_over_client();
			socket_set_nonblock(relay.server->fd);
			relay_loop();
			if (relay.up_rest == 0)
				send_terminate(relay.server);
			close_server(pool, relay.node);
		}
		mark_disconnected(pool);
		release_client();
	}
	PG_CATCH();
	{
		if (relay.node >= 0 && CONNECTION_SLOT(pool, relay.node))
			close_server(pool, relay.node);
		mark_disconnected(pool);
		PG_RE_THROW();
	}
	PG_END_TRY();
}
