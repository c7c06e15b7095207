/*
 * Compile a PL/pgSQL function again for a client that would get other types or strings than the one that compiled it.
 *
 * PL/pgSQL reads %TYPE, type names and literals once for each backend, and again only if the xmin of the function's row
 * has changed. So just before a call under other conditions than its compilation, a function gets a wrong xmin.
 */
#include "pooled.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/proclang.h"
#include "nodes/memnodes.h"
#include "parser/parser.h"
#include "plpgsql.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#if PG_VERSION_NUM >= 180000
#define CACHED(function) (&(function)->cfunc)
#else
#define CACHED(function) (function)
#endif

/* The record is in the compiled function's memory, and ends with it. */
typedef struct
{
	dlist_node node;
	MemoryContextCallback when_dropped;
	PLpgSQL_function *function;
	TransactionId real_xmin;
	bool names_types, has_backslash;
	SearchPathMatcher *schemas;
	LocalTransactionId temporary_tables, used_in;
	bool conforms;
} Compiled;

/* A function is compiled once for each trigger, collation and set of polymorphic types. */
typedef struct
{
	Oid function;
	dlist_head compilations;
} Dependent;

static HTAB *dependent;
/* The function that CREATE FUNCTION has just stored, and PL/pgSQL's validator, which is going to compile it. */
static Oid created, validator;

static void (*next_setup)(PLpgSQL_execstate *, PLpgSQL_function *);
static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call_hook;

/* Identify the temporary tables that a name can mean. They last for one transaction. */
static LocalTransactionId
temporary_tables(void)
{
	bool may_exist = may_have_temporary_objects() || (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE);

	return may_exist ? MyProc->vxid.lxid : InvalidLocalTransactionId;
}

static bool
would_compile_differently(const Compiled *one)
{
	if (one->has_backslash && one->conforms != standard_conforming_strings)
		return true;
	return one->names_types &&
		(one->temporary_tables != temporary_tables() || !SearchPathMatchesCurrentEnvironment(one->schemas));
}

static void
update_xmins(Oid function)
{
	Dependent *entry = hash_search(dependent, &function, HASH_FIND, nullptr);
	dlist_iter each;

	if (!entry)
		return;
	dlist_foreach(each, &entry->compilations)
	{
		Compiled *one = dlist_container(Compiled, node, each.cur);

		/*
		 * A function that runs, or that this transaction has used, is this client's, as on a plain server. An open query
		 * may also point to it, and PostgreSQL 17 would run the remains of a compilation that has failed.
		 */
		if (CACHED(one->function)->use_count == 0 && one->used_in != MyProc->vxid.lxid)
			CACHED(one->function)->fn_xmin = would_compile_differently(one) ? InvalidTransactionId : one->real_xmin;
	}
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
		{
			((Compiled *) each->arg)->used_in = MyProc->vxid.lxid;
			return;
		}
	}

	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function->fn_oid));

	if (!row)
		return;

	char *source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
	Compiled *record = MemoryContextAlloc(function->fn_cxt, sizeof(Compiled));

	ReleaseSysCache(row);
	*record = (Compiled) {
		.node = {.prev = &record->node, .next = &record->node},
		.when_dropped = {.func = forget_function, .arg = record},
		.function = function,
		.real_xmin = CACHED(function)->fn_xmin,
		.names_types = names_types(function, source),
		.has_backslash = strchr(source, '\\'),
		.schemas = GetSearchPathMatcher(function->fn_cxt),
		.temporary_tables = temporary_tables(),
		.used_in = MyProc->vxid.lxid,
		.conforms = standard_conforming_strings,
	};
	MemoryContextRegisterResetCallback(function->fn_cxt, &record->when_dropped);
	if (record->names_types || record->has_backslash)
	{
		bool is_known;
		Dependent *entry = hash_search(dependent, &function->fn_oid, HASH_ENTER, &is_known);

		if (!is_known)
			dlist_init(&entry->compilations);
		dlist_push_tail(&entry->compilations, &record->node);
	}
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
note_created_function(Oid function)
{
	HeapTuple language = SearchSysCache1(LANGNAME, CStringGetDatum("plpgsql"));

	if (!language)
		return;
	created = function;
	validator = ((Form_pg_language) GETSTRUCT(language))->lanvalidator;
	ReleaseSysCache(language);
}

/* The validator leaves its compilation in PL/pgSQL's cache, and does not show it to a plugin. So look it up there. */
static void
note_validated_function(void)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(created));

	validator = InvalidOid;
	if (!row)
		return;

	Oid language = ((Form_pg_proc) GETSTRUCT(row))->prolang, result = ((Form_pg_proc) GETSTRUCT(row))->prorettype;

	ReleaseSysCache(row);
	/* Each trigger has its own compilation. */
	if (!check_function_bodies || result == TRIGGEROID || language != get_language_oid("plpgsql", true))
		return;

	typeof(plpgsql_compile) *compile = load_external_function("$libdir/plpgsql", "plpgsql_compile", true, nullptr);
	FmgrInfo function = {.fn_oid = created, .fn_mcxt = CurrentMemoryContext};
	EventTriggerData event = {.type = T_EventTriggerData};
	FunctionCallInfoBaseData call = {.flinfo = &function, .context = result == EVENT_TRIGGEROID ? (Node *) &event : nullptr};

	note_function(compile(&call, true));
}

static bool
needs_call_hook(Oid function)
{
	return function == validator || hash_search(dependent, &function, HASH_FIND, nullptr) ||
		(next_needs_hook && next_needs_hook(function));
}

/* At the start of a call, the role of SECURITY DEFINER and the function's own SET clauses are in force. */
static void
watch_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	if (event == FHET_START)
		update_xmins(function->fn_oid);
	else if (event == FHET_END && function->fn_oid == validator)
		note_validated_function();
	if (next_call_hook)
		next_call_hook(event, function, argument);
}

void
start_plpgsql(void)
{
	static PLpgSQL_plugin own;
	auto plugin = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");
	HASHCTL sizes = {.keysize = sizeof(Oid), .entrysize = sizeof(Dependent)};

	dependent = hash_create("kube_flask functions", 16, &sizes, HASH_ELEM | HASH_BLOBS);
	if (!*plugin)
		*plugin = &own;
	next_setup = (*plugin)->func_setup;
	(*plugin)->func_setup = set_up_call;
	next_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_call_hook;
	next_call_hook = fmgr_hook;
	fmgr_hook = watch_call;
}
