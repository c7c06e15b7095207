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
 * - If code in the server catches one of these errors, its statement fails when it ends.
 */
#include "pooled.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_proc.h"
#include "commands/sequence.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "storage/lock.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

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
/* The message of an error that transaction pooling has caused, until the client has got an error. */
static char unreported[512];
/* The value of log_min_messages before it was lowered for to_regclass(), or 0. */
static int usual_log_level;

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
raise_unreported(void)
{
	if (unreported[0])
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("%s", pstrdup(unreported)),
				errdetail("The statement would have carried on without reporting this."));
}

static void
before_commit(XactEvent event, void *)
{
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	raise_unreported();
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
	unreported[0] = '\0';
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
	if (usual_log_level && log_min_messages == DEBUG1)
		log_min_messages = usual_log_level;
	usual_log_level = 0;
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

static void watch_errors(void);

static int
send_message(char type, const char *body, size_t length)
{
	static bool has_reported;

	if (type == PqMsg_ReadyForQuery && has_connect_query_failed)
		ereport(FATAL, errmsg("terminating a connection of PgBouncer whose connect_query has failed"));
	if (is_pooled)
	{
		has_sent_error |= type == PqMsg_ErrorResponse;
		if (hold_copy_error(type, body, length, next_methods))
			return 0;
		if (type == PqMsg_ReadyForQuery && body[0] == 'I')
			release_connection();
		else if (is_rollback_with_lock(type, body))
			refuse_advisory_lock();
		else if (type == PqMsg_ParseComplete)
			note_parsed_statement();
		else if (type == PqMsg_BindComplete)
			check_bound_statement();
		else if (type == PqMsg_CommandComplete || type == PqMsg_PortalSuspended || type == PqMsg_FunctionCallResponse)
			raise_unreported();
		else if (type == PqMsg_ParameterStatus && strcmp(body, "application_name") == 0)
		{
			next_methods->putmessage(type, body, length);
			mask_application_name(strchr(body, '\0') + 1);
			return 0;
		}
		if (type == PqMsg_ReadyForQuery)
		{
			has_sent_error = has_refused = false;
			watch_errors();
		}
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

/* Return whether the code that has caught this error, or that has not found this table, misses dropped state. */
static bool
misses_state(const ErrorData *error)
{
	/* What the client wants to remove is gone already. */
	if (is_raised_in(error, "DropErrorMsgNonExistent") || is_raised_in(error, "PerformPortalClose") ||
		is_raised_in(error, "exec_stmt_close"))
		return false;
	if (error->sqlerrcode == ERRCODE_UNDEFINED_TABLE)
		return (error->elevel == ERROR || (error->elevel == DEBUG1 && usual_log_level)) && names_lost_table(error->message);
	return error->elevel == ERROR && cause_of(error);
}

/* Unlike emit_log_hook, an error context callback also sees the errors that are going to be caught. */
static void
note_error(void *)
{
	int code = geterrcode();

	if (code != ERRCODE_UNDEFINED_TABLE && code != ERRCODE_UNDEFINED_PSTATEMENT && code != ERRCODE_UNDEFINED_CURSOR &&
		code != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && code != ERRCODE_FEATURE_NOT_SUPPORTED)
		return;

	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);
	ErrorData *error = CopyErrorData();
	const char *message = error->message;

	if (message && code == ERRCODE_FEATURE_NOT_SUPPORTED && strstr(message, ONE_TRANSACTION))
		snprintf(unreported, sizeof unreported, "%.*s", pg_mbcliplen(message, strlen(message), 400), message);
	else if (message && misses_state(error))
		snprintf(unreported, sizeof unreported, "%.*s: %s" USE_5432, pg_mbcliplen(message, strlen(message), 300), message,
				 cause_of(error));
	FreeErrorData(error);
	MemoryContextSwitchTo(outer);
}

/* Call this between statements, where PostgreSQL has no callbacks of its own. It removes this one after each error. */
static void
watch_errors(void)
{
	static ErrorContextCallback callback = {.callback = note_error};

	error_context_stack = &callback;
}

/* to_regclass() reports a missing table only in a debug message. log_level.c keeps that out of the log. */
static void
watch_missing_tables(void)
{
	if (!usual_log_level && has_lost_tables())
	{
		usual_log_level = log_min_messages;
		log_min_messages = Min(log_min_messages, DEBUG1);
	}
}

static void
examine_error(ErrorData *error)
{
	const char *cause = error->elevel == ERROR && is_pooled ? cause_of(error) : nullptr;

	if (error->elevel == ERROR)
		unreported[0] = '\0';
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
		if (object == F_TO_REGCLASS)
			watch_missing_tables();
		check_random_function(object);
	}
	else if (access == OAT_POST_CREATE && catalog == ProcedureRelationId)
		note_created_function(object);
	if (next_access_hook)
		next_access_hook(access, catalog, object, column, argument);
}

static void
start_pooled_session(const char *login_options)
{
	/* PgBouncer's auth_query omits superusers, but the roles of a move are in its auth_file. */
	if (superuser_arg(GetAuthenticatedUserId()))
		ereport(FATAL, errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
				errmsg("role \"%s\" is a superuser, and no superuser can log in through a pooler", MyProcPort->user_name));
	is_pooled = true;
	start_settings(login_options);
	start_statements();
	start_shared_statements();
	start_plpgsql();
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
	bool may_drop = IsA(statement, DropStmt) || IsA(statement, DiscardStmt);
	bool had_unreported = unreported[0];

	if (!IsA(statement, TransactionStmt))
		note_settings();
	if (intercept(statement, query, context == PROCESS_UTILITY_TOPLEVEL))
		return;
	next_utility_hook(plan, query, is_read_only, context, parameters, environment, receiver, completion);
	if (is_pooled && may_drop)
	{
		forget_lost_tables(statement);
		/* DROP ... IF EXISTS misses a table in the same way as to_regclass(). */
		if (!had_unreported)
			unreported[0] = '\0';
	}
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
