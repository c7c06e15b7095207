/*
 * Compile a PL/pgSQL function again for a client that would get other types or strings than the one that compiled it.
 *
 * PL/pgSQL reads %TYPE, type names and literals once for each backend, and again only if the xmin of the function's row
 * has changed. So a compiled function has a wrong xmin for as long as the settings differ from those of its first call.
 */
#include "pooled.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "common/hashfn.h"
#include "nodes/memnodes.h"
#include "parser/parser.h"
#include "plpgsql.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/syscache.h"

/* The record is in the compiled function's memory, and ends with it. */
typedef struct
{
	dlist_node node;
	MemoryContextCallback when_dropped;
	TransactionId *xmin, real_xmin;
	bool names_types, has_backslash;
	uint64 schemas;
	bool conforms;
} Compiled;

static dlist_head dependent = DLIST_STATIC_INIT(dependent);
/* PostgreSQL changes its variables only after their assign hooks. */
static uint64 path, role;
static bool path_has_user, conforms;
static GucStringAssignHook next_path_hook, next_role_hook;
static void (*next_setup)(PLpgSQL_execstate *, PLpgSQL_function *);

static uint64
hash_of(const char *text)
{
	return hash_bytes_extended((const unsigned char *) text, strlen(text), 0);
}

static uint64
schemas(void)
{
	return path_has_user ? hash_combine64(path, role) : path;
}

static void
update_xmins(void)
{
	dlist_iter each;

	dlist_foreach(each, &dependent)
	{
		Compiled *one = dlist_container(Compiled, node, each.cur);
		bool differs = (one->names_types && one->schemas != schemas()) || (one->has_backslash && one->conforms != conforms);

		*one->xmin = differs ? InvalidTransactionId : one->real_xmin;
	}
}

static void
assign_path(const char *value, void *extra)
{
	next_path_hook(value, extra);
	path = hash_of(value);
	path_has_user = strstr(value, "$user");
	update_xmins();
}

static void
assign_current_role(const char *value, void *extra)
{
	next_role_hook(value, extra);
	role = hash_of(value);
	update_xmins();
}

static void
assign_conforming(bool value, void *)
{
	conforms = value;
	update_xmins();
}

static bool
names_types(const PLpgSQL_function *function, const char *source)
{
	for (const char *next = source; (next = strchr(next, '%'));)
	{
		next += 1 + strspn(next + 1, " \t\r\n");
		if (pg_strncasecmp(next, "type", strlen("type")) == 0)
			return true;
	}
	for (int number = 0; number < function->ndatums; number++)
	{
		PLpgSQL_datum *datum = function->datums[number];
		Oid type = datum->dtype == PLPGSQL_DTYPE_VAR ? ((PLpgSQL_var *) datum)->datatype->typoid
			: datum->dtype == PLPGSQL_DTYPE_REC ? ((PLpgSQL_rec *) datum)->rectypeid : InvalidOid;

		/* Arguments have no line, and their types are in the catalog. */
		if (type >= FirstNormalObjectId && ((PLpgSQL_variable *) datum)->lineno > 0)
			return true;
	}
	return false;
}

static void
forget_function(void *record)
{
	dlist_delete(&((Compiled *) record)->node);
}

static void
note_function(PLpgSQL_function *function)
{
	for (MemoryContextCallback *each = function->fn_cxt->reset_cbs; each; each = each->next)
	{
		if (each->func == forget_function)
			return;
	}

	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function->fn_oid));

	if (!row)
		return;

	char *source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
	Compiled *record = MemoryContextAlloc(function->fn_cxt, sizeof(Compiled));
#if PG_VERSION_NUM >= 180000
	TransactionId *xmin = &function->cfunc.fn_xmin;
#else
	TransactionId *xmin = &function->fn_xmin;
#endif

	ReleaseSysCache(row);
	*record = (Compiled) {
		.node = {.prev = &record->node, .next = &record->node},
		.when_dropped = {.func = forget_function, .arg = record},
		.xmin = xmin,
		.real_xmin = *xmin,
		.names_types = names_types(function, source),
		.has_backslash = strchr(source, '\\'),
		.schemas = schemas(),
		.conforms = conforms,
	};
	MemoryContextRegisterResetCallback(function->fn_cxt, &record->when_dropped);
	if (record->names_types || record->has_backslash)
		dlist_push_tail(&dependent, &record->node);
}

static void
set_up_call(PLpgSQL_execstate *state, PLpgSQL_function *function)
{
	if (OidIsValid(function->fn_oid))
		note_function(function);
	if (next_setup)
		next_setup(state, function);
}

void
start_plpgsql(void)
{
	static PLpgSQL_plugin own;
	auto plugin = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");
	const char *first_path = GetConfigOption("search_path", false, false);

	if (!*plugin)
		*plugin = &own;
	next_setup = (*plugin)->func_setup;
	(*plugin)->func_setup = set_up_call;

	next_path_hook = replace_assign_hook("search_path", assign_path);
	next_role_hook = replace_assign_hook("role", assign_current_role);
	((struct config_bool *) find_option("standard_conforming_strings", false, false, ERROR))->assign_hook = assign_conforming;
	assign_path(first_path, nullptr);
	role = hash_of(GetConfigOption("role", false, false));
	conforms = standard_conforming_strings;
}
