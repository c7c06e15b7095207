/*
 * On a server connection of PgBouncer, leave nothing of one transaction to the next, which may be another client's.
 *
 * PgBouncer marks its connections with SET kube_flask.pooled. It gives a connection to the next client after each
 * ReadyForQuery outside a transaction, so that message is where the client's state is dealt with:
 *
 * - Settings go with the client (pooled_settings.c).
 * - What causes an error when it is missed is dropped, and the error gets an explanation: prepared statements, cursors,
 *   temporary tables, currval() and the seed of random(). Temporary replication slots are dropped too.
 * - What a client would not miss is refused: LISTEN, and a commit that leaves an advisory lock or a connection of dblink.
 */
#include "pooled.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "commands/sequence.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "storage/lock.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"

/* The start of PgBouncer's connect_query. PgBouncer uses a connection even if that query has failed. */
#define CONNECT_QUERY "/* kube_flask.pooled */"

static bool is_pooled;
static bool has_connect_query_failed;
/* Whether the client has got an error since the last ReadyForQuery. */
static bool has_sent_error;
/* Whether one of these errors has named port 5432. */
static bool has_refused;
/* ThereAreNoReadyPortals() overlooks a held cursor whose FETCH has failed. */
static bool has_declared_held_cursor;
static bool may_have_slots;

static object_access_hook_type next_access_hook;
static ProcessUtility_hook_type next_utility_hook;
static emit_log_hook_type next_log_hook;
static const PQcommMethods *next_methods;
static PQcommMethods methods;

[[noreturn]] static void
refuse_advisory_lock(void)
{
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("an advisory lock" ONE_TRANSACTION USE_5432),
			errhint("pg_advisory_xact_lock() works at both ports."));
}

static void
before_commit(XactEvent event, void *)
{
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	note_temporary_objects();

	/* A procedure that commits keeps the connection, and can still clean up. */
	if (ActivePortal)
		return;

	commit_settings();
	if (holds_session_advisory_lock())
		refuse_advisory_lock();
	if (close_dblink_connections())
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("dblink_connect()" ONE_TRANSACTION USE_5432));
	commit_temporary_objects();
}

/* Drop held cursors, and what a transaction or a procedure has left because it did not reach its last commit. */
static void
drop_leftovers(void)
{
	MemoryContext context = CurrentMemoryContext;

	StartTransactionCommand();
	/* In the client's default mode, a snapshot could wait for other transactions. */
	XactIsoLevel = XACT_READ_COMMITTED;
	PortalHashTableDeleteAll();
	close_dblink_connections();
	has_declared_held_cursor = false;
	/* Otherwise the commit checks and drops them. */
	if (may_have_temporary_objects() && has_refused)
		drop_temporary_objects();
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
}

static void
release_connection(void)
{
	bool had_lock = holds_session_advisory_lock();
	sigjmp_buf *error_handler = PG_exception_stack;

	/* If any of this fails, no other client may get the connection. Without a handler, every error is fatal. */
	HOLD_INTERRUPTS();
	PG_exception_stack = nullptr;
	if (had_lock)
		LockReleaseSession(USER_LOCKMETHOD);
	if (may_have_temporary_objects() || may_have_dblink_connections() || has_declared_held_cursor ||
		!ThereAreNoReadyPortals())
		drop_leftovers();
	ResetSequenceCaches();
	if (may_have_slots)
		ReplicationSlotCleanup(false);
	may_have_slots = false;
	drop_statements();
	drop_seed();
	report_settings();
	PG_exception_stack = error_handler;
	RESUME_INTERRUPTS();

	/* The client takes the lock for its own. After this error, ReadyForQuery is sent again. */
	if (had_lock && !has_sent_error)
		refuse_advisory_lock();
}

/* Drivers expect one result for a ROLLBACK, so its error must come in place of its command tag. */
static bool
is_rollback_with_lock(char type, const char *body)
{
	return type == PqMsg_CommandComplete && strcmp(body, "ROLLBACK") == 0 && !IsTransactionBlock() &&
		holds_session_advisory_lock();
}

static int
send_message(char type, const char *body, size_t length)
{
	static bool has_reported;

	if (type == PqMsg_ReadyForQuery && has_connect_query_failed)
		ereport(FATAL, errmsg("terminating a connection of PgBouncer whose connect_query has failed"));
	if (is_pooled)
	{
		if (type == PqMsg_ReadyForQuery && body[0] == 'I')
			release_connection();
		else if (is_rollback_with_lock(type, body))
			refuse_advisory_lock();
		else if (type == PqMsg_ParseComplete)
			note_parsed_statement();
		else if (type == PqMsg_ErrorResponse)
			has_sent_error = true;
		if (type == PqMsg_ReadyForQuery)
			has_sent_error = has_refused = false;
	}
	else if (am_walsender && type == PqMsg_ReadyForQuery && !has_reported)
	{
		/* PgBouncer's clients get the parameters of their pool's first connection, which can be one for replication. */
		report_empty_settings();
		has_reported = true;
	}
	return next_methods->putmessage(type, body, length);
}

static bool
is_raised_in(const ErrorData *error, const char *function)
{
	return error->funcname && strcmp(error->funcname, function) == 0;
}

/* Return why transaction pooling may have caused this error, or null. */
static const char *
cause_of(const ErrorData *error)
{
	if (error->sqlerrcode == ERRCODE_UNDEFINED_PSTATEMENT || is_expired_statement(debug_query_string))
		return "PREPARE and the unnamed statement" ONE_TRANSACTION;
	if (error->sqlerrcode == ERRCODE_UNDEFINED_CURSOR)
		return "a cursor" ONE_TRANSACTION;
	if (error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE &&
		(is_raised_in(error, "currval_oid") || is_raised_in(error, "lastval")))
		return "that value" ONE_TRANSACTION;
	if (error->sqlerrcode == ERRCODE_UNDEFINED_TABLE && has_lost_tables())
		return "a temporary table" ONE_TRANSACTION;
	if (is_raised_in(error, "RevalidateCachedQuery") ||
		((error->sqlerrcode == ERRCODE_DATATYPE_MISMATCH || error->sqlerrcode == ERRCODE_UNDEFINED_FUNCTION) &&
		 is_being_analyzed_again(debug_query_string)))
		return "the clients of port 6432 share prepared statements";
	return nullptr;
}

static void
examine_error(ErrorData *error)
{
	const char *cause = error->elevel == ERROR && is_pooled ? cause_of(error) : nullptr;

	if (cause)
		error->message = psprintf("%s: %s" USE_5432, error->message, cause);
	has_refused |= error->elevel == ERROR && error->message && strstr(error->message, USE_5432);
	if (error->elevel == ERROR && !am_walsender && debug_query_string)
		has_connect_query_failed |= strncmp(debug_query_string, CONNECT_QUERY, strlen(CONNECT_QUERY)) == 0;
	if (next_log_hook)
		next_log_hook(error);
}

static bool
creates_slot(Oid function)
{
	return function == F_PG_CREATE_PHYSICAL_REPLICATION_SLOT || function == F_PG_CREATE_LOGICAL_REPLICATION_SLOT ||
		function == F_PG_COPY_PHYSICAL_REPLICATION_SLOT_NAME_NAME ||
		function == F_PG_COPY_PHYSICAL_REPLICATION_SLOT_NAME_NAME_BOOL ||
		function == F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME ||
		function == F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL ||
		function == F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL_NAME;
}

/* Note which state a function can leave, so that the end of an ordinary transaction need not search for any. */
static void
note_function(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE)
	{
		bool is_unknown = object >= FirstNormalObjectId;

		if (is_unknown || object == F_SET_CONFIG)
			note_settings();
		if (is_unknown)
			note_dblink_function(object);
		may_have_slots |= is_unknown || creates_slot(object);
		check_random_function(object);
	}
	if (next_access_hook)
		next_access_hook(access, catalog, object, column, argument);
}

static void
start_pooled_session(const char *login_options)
{
	is_pooled = true;
	start_settings(login_options);
	start_statements();
	start_random();
	next_access_hook = object_access_hook;
	object_access_hook = note_function;
	RegisterXactCallback(before_commit, nullptr);
}

/* Return true if the statement has been dealt with, so that PostgreSQL must not run it. */
static bool
intercept(Node *statement, const char *query, bool is_top_level)
{
	if (IsA(statement, VariableSetStmt))
	{
		auto set = (VariableSetStmt *) statement;

		if (set->kind != VAR_SET_VALUE)
			return false;
		if (is_pooled)
			return is_top_level && take_saved_settings(set, query);
		if (strcmp(set->name, "kube_flask.pooled") == 0 && !am_walsender)
			start_pooled_session(ExtractSetVariableArgs(set));
		return is_pooled;
	}
	if (!is_pooled)
		return false;
	check_table_creation(statement);
	if (IsA(statement, ListenStmt))
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("LISTEN" ONE_TRANSACTION USE_5432));
	if (IsA(statement, DeclareCursorStmt) && (((DeclareCursorStmt *) statement)->options & CURSOR_OPT_HOLD))
		has_declared_held_cursor = true;
	if (IsA(statement, PrepareStmt))
		note_sql_statement(((PrepareStmt *) statement)->name);

	/* PgBouncer notices DEALLOCATE ALL by its command tag, which a function does not send. */
	if (IsA(statement, DeallocateStmt) && !(((DeallocateStmt *) statement)->isall && is_top_level))
	{
		deallocate_sql_statement(((DeallocateStmt *) statement)->name);
		return true;
	}
	return false;
}

static void
run_utility(PlannedStmt *plan, const char *query, bool is_read_only, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	Node *statement = plan->utilityStmt;
	bool may_reset = IsA(statement, VariableSetStmt) || IsA(statement, DiscardStmt);
	bool is_local = IsA(statement, VariableSetStmt) && ((VariableSetStmt *) statement)->is_local;

	if (!IsA(statement, TransactionStmt))
		note_settings();
	if (intercept(statement, query, context == PROCESS_UTILITY_TOPLEVEL))
		return;
	next_utility_hook(plan, query, is_read_only, context, parameters, environment, receiver, completion);
	if (is_pooled && may_reset)
		restore_login_options(is_local ? GUC_ACTION_LOCAL : GUC_ACTION_SET);
}

void
init_pooled_session(void)
{
	init_settings();

	next_utility_hook = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = run_utility;
	next_log_hook = emit_log_hook;
	emit_log_hook = examine_error;

	next_methods = PqCommMethods;
	methods = *next_methods;
	methods.putmessage = send_message;
	PqCommMethods = &methods;
}
