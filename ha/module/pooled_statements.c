/*
 * Drop the prepared statements that PgBouncer does not manage: those of SQL's PREPARE, and the protocol's unnamed one.
 *
 * PgBouncer prepares the drivers' named statements under names of its own, and shares them among its clients.
 */
#include "pooled.h"

#include "commands/prepare.h"
#include "utils/memutils.h"

/* The names that PREPARE was given in this transaction. */
static List *sql_names;
/* The head of PostgreSQL's private list of saved statements, to which it appends each new one. */
static dlist_node *saved_list;
static CachedPlanSource *unnamed;
static TupleDesc no_columns;

static void
drop_if_from_sql(const char *name)
{
	PreparedStatement *statement = FetchPreparedStatement(name, false);

	if (statement && statement->from_sql)
		DropPreparedStatement(name, false);
}

static void
drop_sql_statements(void)
{
	foreach_ptr(char, name, sql_names)
		drop_if_from_sql(name);
	list_free_deep(sql_names);
	sql_names = NIL;
}

void
note_sql_statement(const char *name)
{
	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

	sql_names = lappend(sql_names, pstrdup(name));
	MemoryContextSwitchTo(outer);
}

/* Run DEALLOCATE, for all statements if `name` is null. Only PgBouncer knows a driver's name, so no name is an error. */
void
deallocate_sql_statement(const char *name)
{
	if (name)
		drop_if_from_sql(name);
	else
		drop_sql_statements();
}

static void
forget_unnamed(void *)
{
	unnamed = nullptr;
}

/* Call this when a Parse message has succeeded. */
void
note_parsed_statement(void)
{
	static MemoryContextCallback when_dropped = {.func = forget_unnamed};
	CachedPlanSource *statement = dlist_container(CachedPlanSource, node, saved_list->prev);

	if (strcmp(statement->query_context->name, "unnamed prepared statement") == 0)
	{
		unnamed = statement;
		MemoryContextRegisterResetCallback(statement->context, &when_dropped);
	}
}

static void
refuse_expired(ParseState *, void *)
{
	ereport(ERROR, errcode(ERRCODE_UNDEFINED_PSTATEMENT), errmsg("unnamed prepared statement does not exist"));
}

bool
is_expired_statement(const char *query)
{
	return unnamed && unnamed->parserSetup == refuse_expired && query == unnamed->query_string;
}

/* Only PostgreSQL's main loop can drop the unnamed statement. So it becomes one whose Bind and Describe fail. */
static void
expire_unnamed(void)
{
	static SelectStmt select = {.type = T_SelectStmt};
	static RawStmt raw = {.type = T_RawStmt, .stmt = (Node *) &select};

	*(char *) unnamed->query_string = '\0';
	unnamed->raw_parse_tree = &raw;
	unnamed->parserSetup = refuse_expired;
	unnamed->num_params = 0;
	unnamed->resultDesc = no_columns;
	unnamed->is_valid = false;
}

void
drop_statements(void)
{
	drop_sql_statements();
	if (unnamed)
		expire_unnamed();
}

void
start_statements(void)
{
	CachedPlanSource *last = CreateCachedPlan(nullptr, "", CMDTAG_UNKNOWN);

	CompleteCachedPlan(last, NIL, nullptr, nullptr, 0, nullptr, nullptr, 0, false);
	SaveCachedPlan(last);
	saved_list = last->node.next;
	DropCachedPlan(last);

	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

	no_columns = CreateTemplateTupleDesc(0);
	MemoryContextSwitchTo(outer);
}
