/*
 * superusers.c
 *
 * No superuser logs in through pgpool.
 *
 * PostgreSQL cannot tell pgpool's connections from others, and pg_hba.conf
 * cannot match an attribute of a role. So pgpool asks at each login. The
 * reported parameter is_superuser is not enough: it describes the current role,
 * which a login option or ALTER ROLE ... SET role can change.
 */
#include "config.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>

#include "pool.h"
#include "pool_config.h"
#include "parser/stringinfo.h"
#include "protocol/pool_process_query.h"
#include "protocol/superusers.h"
#include "utils/elog.h"
#include "utils/palloc.h"
#include "utils/pool_stream.h"

#define HEADER		5			/* a message's type and length */
#define FIRST_VALUE (HEADER + 6)	/* where it begins in a DataRow */
#define MAX_MESSAGE (1 << 20)

/*
 * Append the backend's next message to buf, and return its type.
 */
static char
append_message(POOL_CONNECTION * server, StringInfo buf)
{
	char		header[HEADER];
	int			size;

	pool_read_with_error(server, header, HEADER, "reply to the check for a superuser");
	memcpy(&size, header + 1, sizeof(size));
	size = ntohl(size);
	if (size < 4 || size > MAX_MESSAGE)
		ereport(ERROR, (errmsg("the server sent a message of invalid length %d", size)));
	size -= 4;
	appendBinaryStringInfo(buf, header, HEADER);
	enlargeStringInfo(buf, size);
	pool_read_with_error(server, buf->data + buf->len, size, "reply to the check for a superuser");
	buf->len += size;
	buf->data[buf->len] = '\0';
	return header[0];
}

/*
 * Run a query of one column, and return its value, or "" after an error.
 */
static char *
ask(POOL_CONNECTION * server, const char *query)
{
	StringInfo	buf = makeStringInfo();
	int			size = htonl(strlen(query) + 5);
	char	   *value = "";
	char		kind;

	pool_write(server, "Q", 1);
	pool_write(server, &size, sizeof(size));
	pool_write_and_flush(server, (void *) query, strlen(query) + 1);
	while ((kind = append_message(server, buf)) != 'Z')
	{
		if (kind == 'D' && buf->len > FIRST_VALUE)
			value = pstrdup(buf->data + FIRST_VALUE);
		resetStringInfo(buf);
	}
	return value;
}

/*
 * Raise an error unless the session belongs to an ordinary role. The backend
 * must be idle, with its ReadyForQuery read.
 */
void
refuse_superuser(POOL_CONNECTION * client, POOL_CONNECTION * server)
{
	/* the two statements are one transaction, whose end restores the role */
	char	   *is_superuser = ask(server, "SET LOCAL ROLE NONE; SHOW is_superuser");
	const char *admits = getenv("PGPOOL_ADMITS_SUPERUSERS");
	char	   *message;

	/* a physical replication connection has no SET */
	if (!*is_superuser && strcmp(ask(server, "SHOW role"), "none") == 0)
		is_superuser = ask(server, "SHOW is_superuser");
	if (strcmp(is_superuser, "off") == 0)
		return;
	/* PostgreSQL's regression tests need a superuser; the agent sets this for its failpoint superusers-admitted */
	if (admits && strcmp(admits, "on") == 0)
		return;
	message = psprintf("role \"%s\" is a superuser, and no superuser can log in through a pooler", client->username);
	pool_send_fatal_message(client, PROTO_MAJOR_V3, "28000", message, "",
							"Use an ordinary role, or kube-flask psql.", __FILE__, __LINE__);
	ereport(ERROR, (errmsg("%s", message)));
}

/*
 * The same for a backend whose messages up to its first ReadyForQuery are still
 * unread. They stay unread.
 */
void
refuse_superuser_before_ready(POOL_CONNECTION * client, POOL_CONNECTION * server)
{
	StringInfo	unread = makeStringInfo();
	char		kind;

	do
		kind = append_message(server, unread);
	while (kind != 'Z' && kind != 'E');
	if (kind == 'E')
	{
		/* as from a login trigger; the other backends have not been checked */
		pool_write_and_flush(client, unread->data, unread->len);
		ereport(ERROR, (errmsg("the server refused the login of \"%s\"", client->username)));
	}
	refuse_superuser(client, server);
	pool_unread(server, unread->data, unread->len);
}
