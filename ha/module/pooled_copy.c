/*
 * Hold back the error of a COPY FROM STDIN until its client has sent the last row.
 *
 * PostgreSQL answers such an error at once, and skips the remaining rows later. PgBouncer 1.24 would then give the
 * connection to the next client in the middle of a row. With the extended protocol, it waits for the client's Sync.
 */
#include "pooled.h"

#include <poll.h>

#include "libpq/protocol.h"
#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/memutils.h"

/* Nothing shows whether the failed COPY has already read its client's last message, so wait this long for another. */
constexpr int NEXT_ROW_MS = 250;

static bool is_copying;
static char *held_error;
static size_t held_length;

/* WaitLatchOrSocket() fails in an aborted transaction, whose resource owner takes nothing more. */
static bool
has_input(void)
{
	struct pollfd client = {.fd = MyProcPort->sock, .events = POLLIN};
	int count;

	if (pq_buffer_remaining_data() > 0)
		return true;
	while ((count = poll(&client, 1, NEXT_ROW_MS)) < 0 && errno == EINTR)
		CHECK_FOR_INTERRUPTS();
	return count > 0;
}

/* Skip the next message if it belongs to a COPY, and return whether more of them follow. */
static bool
skip_message(StringInfo body)
{
	pq_startmsgread();

	int type = pq_peekbyte();

	if (type != PqMsg_CopyData && type != PqMsg_CopyDone && type != PqMsg_CopyFail)
	{
		pq_endmsgread();
		return false;
	}
	pq_getbyte();
	if (pq_getmessage(body, PQ_LARGE_MESSAGE_LIMIT) == EOF)
		ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE), errmsg("unexpected EOF on client connection during COPY"));
	return type == PqMsg_CopyData;
}

static void
skip_remaining_rows(void)
{
	StringInfoData body;

	initStringInfo(&body);
	/* The statement has failed already. A shutdown and pg_terminate_backend() still end this wait. */
	HOLD_CANCEL_INTERRUPTS();
	if (has_input())
	{
		while (skip_message(&body))
			CHECK_FOR_INTERRUPTS();
	}
	QueryCancelPending = false;
	RESUME_CANCEL_INTERRUPTS();
	pfree(body.data);
}

/* Call this before each message to the client. Return true if it must not be sent yet. */
bool
hold_copy_error(char type, const char *body, size_t length, const PQcommMethods *next)
{
	static const char severity[] = "\0VERROR";
	bool is_held = type == PqMsg_ErrorResponse && is_copying && memmem(body, length, severity, sizeof severity);

	/* Only the portal of a simple query is invisible. */
	if (type == PqMsg_CopyInResponse)
		is_copying = ActivePortal && !ActivePortal->visible;
	else if (type == PqMsg_CommandComplete || type == PqMsg_ErrorResponse)
		is_copying = false;

	if (is_held)
	{
		held_error = memcpy(MemoryContextAlloc(TopMemoryContext, length), body, length);
		held_length = length;
	}
	else if (type == PqMsg_ReadyForQuery && held_error)
	{
		char *error = held_error;

		/* By now the transaction has released its locks. After another error here, ReadyForQuery is sent again. */
		held_error = nullptr;
		skip_remaining_rows();
		next->putmessage(PqMsg_ErrorResponse, error, held_length);
		pfree(error);
	}
	return is_held;
}
