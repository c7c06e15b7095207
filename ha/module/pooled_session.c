/*
 * On a server connection of PgBouncer, leave nothing of one transaction to the next, which may be another client's.
 *
 * PgBouncer marks its connections with SET kube_flask.pooled. It gives a connection to the next client after each
 * ReadyForQuery outside a transaction, so that message is where the client's state is dealt with:
 *
 * - Settings go with the client (pooled_settings.c).
 * - What causes an error when it is missed is dropped, and the error gets an explanation: prepared statements, cursors,
 *   currval() and the seed of random().
 * - What a client would not miss is refused: LISTEN, and a commit that leaves a temporary object, an advisory lock or a
 *   connection of dblink.
 */
#include "pooled.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "commands/sequence.h"
#include "commands/tablecmds.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

#define ONE_TRANSACTION " cannot outlast a transaction at port 6432"

static bool is_pooled;

/* These two describe the time since the last ReadyForQuery outside a transaction. */
static bool may_have_temporary_objects;
static bool has_sent_error;

static ProcessUtility_hook_type next_utility_hook;
static emit_log_hook_type next_log_hook;
static const PQcommMethods *next_methods;
static PQcommMethods methods;

static bool
has_temporary_objects(void)
{
	Oid schema, toast_schema;
	ScanKeyData keys[2];

	GetTempNamespaceState(&schema, &toast_schema);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(schema));

	Relation dependencies = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(dependencies, DependReferenceIndexId, true, nullptr, lengthof(keys), keys);
	bool is_found = systable_getnext(scan) != nullptr;

	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return is_found;
}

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
	if (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE)
		may_have_temporary_objects = true;

	/* A procedure that commits keeps the connection, and can still clean up. */
	if (ActivePortal)
		return;

	commit_settings();
	if (holds_session_advisory_lock())
		refuse_advisory_lock();
	if (close_dblink_connections())
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("dblink_connect()" ONE_TRANSACTION USE_5432));
	if (may_have_temporary_objects)
	{
		/* PostgreSQL would run ON COMMIT DROP only after this callback. */
		PreCommit_on_commit_actions();
		CommandCounterIncrement();
		if (has_temporary_objects())
			ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("a temporary table or other temporary object" ONE_TRANSACTION USE_5432),
					errhint("CREATE TEMPORARY TABLE ... ON COMMIT DROP works at both ports."));
	}
}

/* Drop held cursors, and what a transaction or a procedure has left because it did not reach its last commit. */
static void
drop_leftovers(void)
{
	MemoryContext context = CurrentMemoryContext;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	PortalHashTableDeleteAll();
	close_dblink_connections();
	if (may_have_temporary_objects)
		ResetTempTableNamespace();
	PopActiveSnapshot();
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
	if ((may_have_temporary_objects && has_sent_error) || may_have_dblink_connections() || !ThereAreNoReadyPortals())
		drop_leftovers();
	ResetSequenceCaches();
	drop_statements();
	drop_seed();
	report_settings();
	PG_exception_stack = error_handler;
	RESUME_INTERRUPTS();

	/* The client has rolled back, and takes the lock for its own. After this error, ReadyForQuery is sent again. */
	if (had_lock && !has_sent_error)
		refuse_advisory_lock();
	may_have_temporary_objects = has_sent_error = false;
}

static int
send_message(char type, const char *body, size_t length)
{
	static bool has_reported;

	if (is_pooled)
	{
		if (type == PqMsg_ReadyForQuery && body[0] == 'I')
			release_connection();
		else if (type == PqMsg_ParseComplete)
			note_parsed_statement();
		else if (type == PqMsg_ErrorResponse)
			has_sent_error = true;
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
	if (is_raised_in(error, "RevalidateCachedQuery"))
		return "the clients of port 6432 share prepared statements";
	return nullptr;
}

static void
explain_error(ErrorData *error)
{
	const char *cause = error->elevel == ERROR ? cause_of(error) : nullptr;

	if (cause)
		error->message = psprintf("%s: %s" USE_5432, error->message, cause);
	if (next_log_hook)
		next_log_hook(error);
}

static void
start_pooled_session(const char *login_options)
{
	is_pooled = true;
	start_settings(login_options);
	start_statements();
	start_random();
	start_dblink();
	RegisterXactCallback(before_commit, nullptr);
	next_log_hook = emit_log_hook;
	emit_log_hook = explain_error;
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
	if (IsA(statement, ListenStmt))
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("LISTEN" ONE_TRANSACTION USE_5432));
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

	next_methods = PqCommMethods;
	methods = *next_methods;
	methods.putmessage = send_message;
	PqCommMethods = &methods;
}
