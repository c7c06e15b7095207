/*
 * On a standby, make PostgreSQL's slot sync worker copy each logical slot within a second.
 *
 * By itself the worker sleeps for up to 30 s, starts a copy at the standby's present position, and keeps it temporary
 * until the consumer has passed that position, which an idle one never does. It also exits at the first slot that it
 * cannot copy. This file wraps the query with which each of its rounds begins, and prepares the local slots.
 */
#include "module.h"

#include <unistd.h>

#include "access/timeline.h"
#include "access/xact.h"
#include "access/xlog_internal.h"
#include "access/xlogrecovery.h"
#include "catalog/pg_database.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/walreceiver.h"
#include "storage/fd.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/pg_lsn.h"
#include "utils/timeout.h"
#include "varatt.h"

/* The end of the worker's query, and the columns of its result. */
#define FLAGGED " WHERE failover and NOT temporary"
enum { NAME, CONFIRMED_LSN = 2, RESTART_LSN, CATALOG_XMIN };

#define CHUNK (1024 * 1024)

/* The state of a copy's WAL, as the longest sleep in milliseconds. The worker logs a lack of WAL in every round. */
typedef enum { FETCHING = 20, COMPLETE = 500, LACKING = 5000 } Pace;

static walrcv_exec_fn plain_exec;
static WalReceiverFunctionsType functions;
static TimeoutId alarm_clock;

/* Copy a file of the primary's data directory to the same path here. Return false if there is none. */
static bool
fetch_file(WalReceiverConn *primary, const char *path)
{
	StringInfo	content = makeStringInfo();

	for (bool has_more = true, is_missing; has_more;)
	{
		int			offset = content->len;
		char	   *query = psprintf("SELECT pg_catalog.pg_read_binary_file('%s', %d, %d, true)", path, offset, CHUNK);
		WalRcvExecResult *result = plain_exec(primary, query, 1, (Oid[]){BYTEAOID});

		if (result->status != WALRCV_OK_TUPLES)
			ereport(ERROR, errmsg("could not fetch \"%s\" from the primary server: %s", path, result->err));

		TupleTableSlot *row = MakeSingleTupleTableSlot(result->tupledesc, &TTSOpsMinimalTuple);

		tuplestore_gettupleslot(result->tuplestore, true, false, row);
		bytea	   *chunk = (bytea *) DatumGetPointer(slot_getattr(row, 1, &is_missing));

		if (!is_missing)
			appendBinaryStringInfo(content, VARDATA_ANY(chunk), VARSIZE_ANY_EXHDR(chunk));
		ExecDropSingleTupleTableSlot(row);
		walrcv_clear_result(result);
		if (is_missing)
			return false;
		has_more = content->len == offset + CHUNK;
	}

	/* PostgreSQL removes a file of this name after a crash. */
	char	   *partial = psprintf(XLOGDIR "/xlogtemp.%d", MyProcPid);
	FILE	   *file = AllocateFile(partial, PG_BINARY_W);

	if (!file || fwrite(content->data, content->len, 1, file) != 1 || FreeFile(file))
	{
		int			cause = errno;

		unlink(partial);
		ereport(ERROR, errmsg("could not write file \"%s\": %s", partial, strerror(cause)));
	}
	durable_rename(partial, path, ERROR);
	destroyStringInfo(content);
	return true;
}

/* Fetch the newest missing WAL segment from `lsn` on. One in each round keeps the other copies up to date meanwhile. */
static Pace
complete_wal(WalReceiverConn *primary, XLogRecPtr lsn)
{
	TimeLineID	timeline;
	XLogSegNo	replayed = GetXLogReplayRecPtr(&timeline) / wal_segment_size;
	XLogSegNo	first = lsn / wal_segment_size;
	List	   *history = readTimeLineHistory(timeline);

	/* Until its next start, PostgreSQL refuses to send a segment that is not newer than one that it has removed. */
	if (first <= XLogGetLastRemovedSegno())
		return LACKING;

	for (XLogSegNo next = replayed; next > first; next--)
	{
		char		path[MAXPGPATH];

		XLogFilePath(path, tliOfPointInHistory(next * wal_segment_size - 1, history), next - 1, wal_segment_size);
		if (access(path, F_OK) != 0)
			return fetch_file(primary, path) ? FETCHING : LACKING;
	}
	return COMPLETE;
}

static void
acquire(ReplicationSlot *copy)
{
	/* As in the worker's own code, this keeps the replay of DROP DATABASE from finding the slot in use. */
	LockSharedObject(DatabaseRelationId, copy->data.database, 0, AccessShareLock);
#if PG_VERSION_NUM >= 180000
	ReplicationSlotAcquire(NameStr(copy->data.name), true, false);
#else
	ReplicationSlotAcquire(NameStr(copy->data.name), true);
#endif
}

static void
move(ReplicationSlot *copy, XLogRecPtr restart_lsn, TransactionId catalog_xmin)
{
	acquire(copy);
	SpinLockAcquire(&copy->mutex);
	copy->data.restart_lsn = restart_lsn;
	copy->data.confirmed_flush = InvalidXLogRecPtr;
	copy->data.catalog_xmin = copy->effective_catalog_xmin = catalog_xmin;
	SpinLockRelease(&copy->mutex);
	ReplicationSlotsComputeRequiredXmin(false);
	ReplicationSlotsComputeRequiredLSN();
	ReplicationSlotRelease();
}

static Pace
prepare_copy(WalReceiverConn *primary, const Datum *original)
{
	ReplicationSlot *copy = SearchNamedReplicationSlot(TextDatumGetCString(original[NAME]), true);
	XLogRecPtr	restart_lsn = DatumGetLSN(original[RESTART_LSN]);
	TransactionId catalog_xmin = DatumGetTransactionId(original[CATALOG_XMIN]);

	if (!copy || !copy->data.synced || copy->data.invalidated != RS_INVAL_NONE)
		return COMPLETE;

	if (copy->data.persistency == RS_PERSISTENT)
	{
		/* The original has moved back, by a failover, a crash or its user. The worker makes a new copy. */
		if (copy->data.confirmed_flush > DatumGetLSN(original[CONFIRMED_LSN]))
		{
			acquire(copy);
			ReplicationSlotDropAcquired();
		}
		return COMPLETE;
	}

	/*
	 * Move the unfinished copy back. The catalog rows that it needs are still here, because the original has kept them
	 * on the primary. One byte ahead of the original, the copy retains the WAL, and the worker does not read it yet.
	 */
	move(copy, restart_lsn + 1, catalog_xmin);

	Pace		wal = complete_wal(primary, restart_lsn);

	if (wal == COMPLETE)
	{
		/* Decoding needs this file if transactions were open there. The worker then makes the copy permanent. */
		fetch_file(primary, psprintf("pg_logical/snapshots/%X-%X.snap", LSN_FORMAT_ARGS(restart_lsn)));
		move(copy, restart_lsn, catalog_xmin);
	}
	return wal;
}

/* Turn the slots from this instance's time as primary into copies, and leave the names of its other slots out. */
static void
adopt_or_exclude_own_slots(StringInfo query)
{
	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		if (!slot->in_use || slot->data.synced)
			continue;
		SpinLockAcquire(&slot->mutex);
		if (slot->data.failover && slot->active_pid == 0)
			slot->data.synced = slot->just_dirtied = slot->dirty = true;
		SpinLockRelease(&slot->mutex);
		if (!slot->data.synced)
			appendStringInfo(query, " AND slot_name <> '%s'", NameStr(slot->data.name));
	}
	LWLockRelease(ReplicationSlotControlLock);
}

static WalRcvExecResult *
exec(WalReceiverConn *primary, const char *query, const int columns, const Oid *types)
{
	const char *condition = strstr(query, FLAGGED);

	if (!condition)
		return plain_exec(primary, query, columns, types);

	/* During an upgrade, the primary does not set the flag yet. */
	StringInfo	wider = makeStringInfo();

	appendStringInfo(wider, "%.*s WHERE slot_type = 'logical' AND NOT temporary", (int) (condition - query), query);
	appendStringInfoString(wider, " AND (failover OR NOT starts_with(slot_name, '" MOVE_SLOTS "'))");
	adopt_or_exclude_own_slots(wider);

	WalRcvExecResult *result = plain_exec(primary, wider->data, columns, types);

	if (result->status != WALRCV_OK_TUPLES)
		return result;

	TupleTableSlot *row = MakeSingleTupleTableSlot(result->tupledesc, &TTSOpsMinimalTuple);
	Pace		pace = COMPLETE;

	while (tuplestore_gettupleslot(result->tuplestore, true, false, row))
	{
		slot_getallattrs(row);

		/* A slot has no position while it is created. The last column is the reason for its invalidation. */
		const bool *is_null = row->tts_isnull;

		if (is_null[CONFIRMED_LSN] || is_null[RESTART_LSN] || is_null[CATALOG_XMIN] || !is_null[columns - 1])
			continue;

		Pace		needed = prepare_copy(primary, row->tts_values);

		if (pace == COMPLETE || needed == FETCHING)
			pace = needed;
	}
	ExecDropSingleTupleTableSlot(row);
	tuplestore_rescan(result->tuplestore);
	enable_timeout_every(alarm_clock, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), pace), pace);
	return result;
}

static void
wake_up(void)
{
	SetLatch(MyLatch);
}

/* The worker's login is a transaction, and by then it has loaded libpqwalreceiver. */
static void
on_transaction(XactEvent, void *)
{
	if (!AmLogicalSlotSyncWorkerProcess() || plain_exec)
		return;

	alarm_clock = RegisterTimeout(USER_TIMEOUT, wake_up);
	functions = *WalReceiverFunctions;
	plain_exec = functions.walrcv_exec;
	functions.walrcv_exec = exec;
	WalReceiverFunctions = &functions;
}

void
init_slot_copies(void)
{
	if (wal_level >= WAL_LEVEL_LOGICAL)
		RegisterXactCallback(on_transaction, nullptr);
}
