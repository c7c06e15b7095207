/*
 * Drop the prepared statements that PgBouncer does not manage: those of SQL's PREPARE, and the protocol's unnamed one.
 *
 * PgBouncer prepares the drivers' named statements under names of its own, and shares them among its clients. A literal
 * such as '2027-01-02' or 'today' is read when a statement is analyzed, so that is repeated when the result could differ.
 */
#include "pooled.h"

#include "commands/prepare.h"
#include "parser/analyze.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

/* A driver's named statement that has a literal. The record is in the statement's memory, and ends with it. */
typedef struct
{
	dlist_node node;
	MemoryContextCallback when_dropped;
	CachedPlanSource *statement;
	bool reads_clock;
} WithLiterals;

/* The names that PREPARE was given in this transaction. */
static List *sql_names;
/* The head of PostgreSQL's private list of saved statements, to which it appends each new one. */
static dlist_node *saved_list;
static CachedPlanSource *unnamed;
static TupleDesc no_columns;
static dlist_head with_literals = DLIST_STATIC_INIT(with_literals);
static GucStringAssignHook next_timezone_hook, next_datestyle_hook;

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

static void
forget_literals(void *record)
{
	dlist_delete(&((WithLiterals *) record)->node);
}

/* PostgreSQL never analyzes most utility statements, and does not expect them to be invalid. */
static bool
is_analyzed(CachedPlanSource *statement)
{
	return statement->raw_parse_tree && stmt_requires_parse_analysis(statement->raw_parse_tree);
}

static void
note_literals(CachedPlanSource *statement)
{
	WithLiterals *record = MemoryContextAlloc(statement->context, sizeof(WithLiterals));
	const char *text = statement->query_string;

	*record = (WithLiterals) {
		.when_dropped = {.func = forget_literals, .arg = record},
		.statement = statement,
		.reads_clock = strcasestr(text, "'now") || strcasestr(text, "'today") || strcasestr(text, "'tomorrow") ||
			strcasestr(text, "'yesterday"),
	};
	dlist_push_tail(&with_literals, &record->node);
	MemoryContextRegisterResetCallback(statement->context, &record->when_dropped);
}

static void
invalidate_literals(bool only_clock)
{
	dlist_iter each;

	dlist_foreach(each, &with_literals)
	{
		WithLiterals *record = dlist_container(WithLiterals, node, each.cur);

		if ((record->reads_clock || !only_clock) && record->statement->is_valid)
		{
			record->statement->is_valid = false;
			if (record->statement->gplan)
				record->statement->gplan->is_valid = false;
		}
	}
}

/* These also run for SET LOCAL, and at its end. */
static void
assign_timezone(const char *value, void *extra)
{
	next_timezone_hook(value, extra);
	invalidate_literals(false);
}

static void
assign_datestyle(const char *value, void *extra)
{
	next_datestyle_hook(value, extra);
	invalidate_literals(false);
}

static void
assign_intervalstyle(int, void *)
{
	invalidate_literals(false);
}

/* Return whether this is the text of a prepared statement whose tables or search_path have changed since its Parse. */
bool
is_being_analyzed_again(const char *query)
{
	for (dlist_node *node = saved_list->next; node != saved_list; node = node->next)
	{
		CachedPlanSource *statement = dlist_container(CachedPlanSource, node, node);

		if (statement->query_string == query)
			return !statement->is_valid;
	}
	return false;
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
	else if (statement->raw_parse_tree)
	{
		if (strchr(statement->query_string, '\'') && is_analyzed(statement))
			note_literals(statement);
		note_shared_statement(statement);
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
	invalidate_literals(true);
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

	next_timezone_hook = replace_assign_hook("TimeZone", assign_timezone);
	next_datestyle_hook = replace_assign_hook("DateStyle", assign_datestyle);
	((struct config_enum *) find_option("IntervalStyle", false, false, ERROR))->assign_hook = assign_intervalstyle;

	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

	no_columns = CreateTemplateTupleDesc(0);
	MemoryContextSwitchTo(outer);
}
