/*
 * A commit ends only when enough standbys have acknowledged it, or with the server.
 *
 * PostgreSQL ends the wait for a standby at a cancel or at pg_terminate_backend(). The rows then become visible, although
 * a failover can remove them. Each time, SyncRepWaitForLSN() first emits a warning, while the backend is still in the
 * queue of waiters. The wait goes on inside that warning, so a commit that is not interrupted costs nothing.
 *
 * A shutdown and the postmaster's death do end the wait. Other backends can run for a moment longer and see those rows,
 * so from then on no backend completes a statement.
 */
#include "module.h"

#include <sys/mman.h>

#include "access/xact.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/pidfile.h"
#include "utils/timeout.h"
#include "utils/wait_event.h"

/* In shared memory: whether a shutdown has ended the wait of a commit. */
static volatile bool *has_unacknowledged_rows;
static emit_log_hook_type next_log_hook;
static const PQcommMethods *next_methods;
static PQcommMethods methods;

/* The sender of SIGTERM does not reveal a shutdown, because the postmaster also sends it to stop one background worker. */
bool
is_shutting_down(void)
{
	char content[4 * MAXPGPATH] = {};
	FILE *file = fopen("postmaster.pid", "r");

	if (!file)
		return false;
	content[fread(content, 1, sizeof content - 1, file)] = '\0';
	fclose(file);
	return strstr(content, "\n" PM_STATUS_STOPPING) != nullptr;
}

/* Return true when the standbys have acknowledged this backend's commit, and false if the server ends first. */
static bool
await_acknowledgement(void)
{
	for (bool is_logged = false;; is_logged = true)
	{
		ResetLatch(MyLatch);
		if (MyProc->syncRepState == SYNC_REP_WAIT_COMPLETE)
			return true;
		if (ProcDiePending && is_shutting_down())
			return false;
		if (!is_logged)
			ereport(LOG_SERVER_ONLY, errmsg("commit keeps waiting for a standby after a cancel or termination request"),
					errhidestmt(true));
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH, -1, WAIT_EVENT_SYNC_REP) & WL_POSTMASTER_DEATH)
			return false;
	}
}

/* Return whether more work follows this commit, as in a procedure. COMMIT PREPARED waits inside its own transaction. */
static bool
statement_goes_on(void)
{
	return ActivePortal && !IsTransactionState();
}

static void
keep_waiting(ErrorData *message)
{
	if (message->elevel != WARNING || !message->funcname || strcmp(message->funcname, "SyncRepWaitForLSN") != 0)
	{
		if (next_log_hook)
			next_log_hook(message);
	}
	else if (await_acknowledgement())
	{
		/* The warning is untrue now. A termination is still pending, and a cancel counts for what is left to do. */
		message->output_to_server = message->output_to_client = false;
		QueryCancelPending = statement_goes_on();
		InterruptPending = true;
		if (!QueryCancelPending)
			get_timeout_indicator(STATEMENT_TIMEOUT, true);
	}
	else
	{
		*has_unacknowledged_rows = true;
		whereToSendOutput = DestNone;
		ProcDiePending = InterruptPending = true;
	}
}

/* An error is a result too: a unique violation tells a client that its earlier attempt is stored. */
static bool
is_result(char type)
{
	return type == PqMsg_CommandComplete || type == PqMsg_PortalSuspended || type == PqMsg_FunctionCallResponse ||
		type == PqMsg_ErrorResponse || type == PqMsg_NotificationResponse;
}

static int
send_unless_server_ends(char type, const char *body, size_t length)
{
	static bool is_terminating;

	/* PostmasterIsAlive() waits for a signal, which arrives later than the event that ends the commits' wait. */
	if (is_result(type) && !is_terminating && !am_walsender && (*has_unacknowledged_rows || !PostmasterIsAliveInternal()))
	{
		is_terminating = true;
		ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN),
				errmsg(*has_unacknowledged_rows ? "terminating connection due to administrator command"
					   : "terminating connection due to unexpected postmaster exit"));
	}
	return next_methods->putmessage(type, body, length);
}

void
init_commit_wait(void)
{
	has_unacknowledged_rows = mmap(nullptr, sizeof(bool), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (has_unacknowledged_rows == MAP_FAILED)
		ereport(FATAL, errmsg("could not map shared memory for kube_flask: %m"));

	next_log_hook = emit_log_hook;
	emit_log_hook = keep_waiting;

	next_methods = PqCommMethods;
	methods = *next_methods;
	methods.putmessage = send_unless_server_ends;
	PqCommMethods = &methods;
}
