/*
 * A read replica receives only WAL that the synchronous standbys have acknowledged, so it shows no row that a failover
 * can remove.
 *
 * The replica's WAL sender holds back one message until then, and reports it as pending output. PostgreSQL's main loop
 * (WalSndLoop) then reads no more WAL, but still exchanges keepalives, so the replica stays connected.
 */
#include "module.h"

#include "access/xlog.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/latch.h"
#include "storage/lwlock.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

/* An acknowledgement wakes no WAL sender, so it polls, with pauses of 1, 2, 3, ... ms. */
constexpr int LONGEST_PAUSE_MS = 50;
/* A message with WAL begins with 'w', its first LSN, the server's last LSN and a time. */
constexpr int HEADER_BYTES = 1 + 3 * sizeof(int64);

static const PQcommMethods *next_methods;
static PQcommMethods methods;
static StringInfoData held;
static XLogRecPtr held_end;
static int pause_ms;

/* The pods of read replicas are named NAME-reader-N. */
static bool
serves_read_replica(void)
{
	const char *ordinal = strrchr(application_name, '-');
	const int length = strlen("-reader");

	return !am_db_walsender && MyWalSnd->sync_standby_priority == 0 &&
		ordinal && ordinal - application_name >= length && strncmp(ordinal - length, "-reader", length) == 0 &&
		ordinal[1 + strspn(ordinal + 1, "0123456789")] == '\0';
}

/*
 * Count the synchronous standbys that have acknowledged the LSN during a shutdown, and optionally those that still can.
 * PostgreSQL forgets a standby whose WAL sender has finished, so its own count of two standbys can stay incomplete.
 */
static int
count_standbys(XLogRecPtr lsn, bool with_connected)
{
	int count = 0;

	for (WalSnd *sender = WalSndCtl->walsnds; sender < WalSndCtl->walsnds + max_wal_senders; sender++)
	{
		SpinLockAcquire(&sender->mutex);
		count += sender->sync_standby_priority > 0 &&
			((sender->state == WALSNDSTATE_STOPPING && sender->flush >= lsn) || (with_connected && sender->pid != 0));
		SpinLockRelease(&sender->mutex);
	}
	return count;
}

static bool
is_acknowledged(XLogRecPtr lsn)
{
	static XLogRecPtr own_wal;

	/* A single instance has no list of standbys, and no failover. */
	if (!SyncRepConfig)
		return true;

	/* A replica can reconnect to a former primary, which has restarted as a standby with its unacknowledged WAL. */
	if (RecoveryInProgress())
		return false;

	/* An agent of release 0.16 can win without an earlier primary's WAL, until the standbys have a record of this one. */
	if (!own_wal)
		own_wal = GetFlushRecPtr(nullptr);
	lsn = Max(lsn, own_wal);

	LWLockAcquire(SyncRepLock, LW_SHARED);
	XLogRecPtr acknowledged = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
	LWLockRelease(SyncRepLock);
	return acknowledged >= lsn || count_standbys(lsn, false) >= SyncRepConfig->num_sync;
}

static void
send_or_hold(char type, const char *body, size_t length)
{
	if (type == PqMsg_CopyData && body[0] == 'w' && serves_read_replica())
	{
		StringInfoData message = {.data = (char *) body, .len = length, .cursor = 1};

		held_end = pq_getmsgint64(&message) + length - HEADER_BYTES;
		if (!is_acknowledged(held_end))
		{
			appendBinaryStringInfo(&held, body, length);
			pause_ms = 0;
			/* The replica has all that it may have. Under steady writes, the main loop might never see it catch up. */
			if (MyWalSnd->state == WALSNDSTATE_CATCHUP)
				WalSndSetState(WALSNDSTATE_STREAMING);
			return;
		}
	}
	/* No WAL may follow the end of the stream. */
	if (type == PqMsg_CopyDone)
		resetStringInfo(&held);
	next_methods->putmessage_noblock(type, body, length);
}

static int
flush_when_acknowledged(void)
{
	if (held.len > 0 && is_acknowledged(held_end))
	{
		next_methods->putmessage_noblock(PqMsg_CopyData, held.data, held.len);
		resetStringInfo(&held);
	}
	else if (held.len > 0)
	{
		/* A shutdown waits for every WAL sender, so give up if too few standbys are left to acknowledge. */
		if (count_standbys(held_end, true) < SyncRepConfig->num_sync && is_shutting_down())
			return EOF;
		pause_ms = Min(pause_ms + 1, LONGEST_PAUSE_MS);
		WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, pause_ms, WAIT_EVENT_WAIT_FOR_STANDBY_CONFIRMATION);
	}
	return next_methods->flush_if_writable();
}

static bool
is_send_pending(void)
{
	return held.len > 0 || next_methods->is_send_pending();
}

/* An error ends the stream, but not the connection. */
static void
reset_after_error(void)
{
	resetStringInfo(&held);
	next_methods->comm_reset();
}

void
init_read_replicas(void)
{
	MemoryContext before = MemoryContextSwitchTo(TopMemoryContext);

	initStringInfo(&held);
	MemoryContextSwitchTo(before);

	next_methods = PqCommMethods;
	methods = *next_methods;
	methods.putmessage_noblock = send_or_hold;
	methods.flush_if_writable = flush_when_acknowledged;
	methods.is_send_pending = is_send_pending;
	methods.comm_reset = reset_after_error;
	PqCommMethods = &methods;
}
