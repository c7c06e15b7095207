/*
 * Refuse a shared prepared statement to a client for which its own Parse would have given another one.
 *
 * PgBouncer sends one Parse for each text and server connection. Only that message reads the text, with client_encoding
 * and standard_conforming_strings, and chooses the parameters' types from the tables in search_path.
 */
#include "pooled.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "common/string.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "parser/analyze.h"
#include "parser/parse_param.h"
#include "parser/parser.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"

/* A driver's named statement whose text depends on client_encoding or standard_conforming_strings. */
typedef struct
{
	dlist_node node;
	MemoryContextCallback when_dropped;
	CachedPlanSource *statement;
	int encoding;
	bool conforms;
} WithSpelling;

/* A driver's named statement for whose parameters PostgreSQL has chosen types. */
typedef struct
{
	CachedPlanSource *statement;
	/* The types in the Parse message, where 0 leaves the choice to PostgreSQL. */
	Oid *declared;
	/* The digests of the search paths that are known to give the same types. */
	List *checked_paths;
} WithChosenTypes;

static dlist_head with_spelling = DLIST_STATIC_INIT(with_spelling);
/* Whether those statements were parsed with different settings. */
static bool are_spellings_mixed;

/* The types that the current Parse message declares, if its text is converted. */
static Oid *copied_types;
static Size copied_bytes;
static const MemoryContextMethods *usual_methods;
static GucStringAssignHook next_encoding_hook;

[[noreturn]] static void
refuse_shared(const char *what)
{
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("the clients of port 6432 share prepared statements, and this one was prepared with %s" USE_5432, what));
}

static bool
has_same_spelling(dlist_node *node)
{
	WithSpelling *record = dlist_container(WithSpelling, node, node);

	return record->encoding == pg_get_client_encoding() && record->conforms == standard_conforming_strings;
}

static void
forget_spelling(void *record)
{
	dlist_delete(&((WithSpelling *) record)->node);
}

static void
note_spelling(CachedPlanSource *statement)
{
	WithSpelling *record = MemoryContextAlloc(statement->context, sizeof(WithSpelling));

	*record = (WithSpelling) {
		.when_dropped = {.func = forget_spelling, .arg = record},
		.statement = statement,
		.encoding = pg_get_client_encoding(),
		.conforms = standard_conforming_strings,
	};
	dlist_push_tail(&with_spelling, &record->node);
	MemoryContextRegisterResetCallback(statement->context, &record->when_dropped);
	are_spellings_mixed |= !has_same_spelling(dlist_head_node(&with_spelling));
}

/* Call this when a Bind message has succeeded. */
void
check_bound_statement(void)
{
	dlist_iter each;

	if (dlist_is_empty(&with_spelling) || (!are_spellings_mixed && has_same_spelling(dlist_head_node(&with_spelling))))
		return;
	dlist_foreach(each, &with_spelling)
	{
		WithSpelling *record = dlist_container(WithSpelling, node, each.cur);
		const char *text = record->statement->query_string;

		if (text != debug_query_string)
			continue;
		if (record->encoding != pg_get_client_encoding() && !pg_is_ascii(text))
			refuse_shared("another client_encoding");
		if (record->conforms != standard_conforming_strings &&
			!equal(raw_parser(text, RAW_PARSE_DEFAULT), list_make1(record->statement->raw_parse_tree)))
			refuse_shared("another standard_conforming_strings");
	}
}

static int
path_digest(void)
{
	uint32 digest = 0;

	foreach_oid(schema, GetSearchPathMatcher(CurrentMemoryContext)->schemas)
		digest = hash_combine(digest, hash_bytes_uint32(schema));
	return digest;
}

/* Types that keep the same value count as one, so that tenants can widen a column one after the other. */
static Oid
family_of(Oid type)
{
	return type == INT2OID || type == INT4OID ? INT8OID : type == VARCHAROID ? TEXTOID : type;
}

static bool
uses_temporary_tables(void)
{
	return MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
}

static void
note_checked_path(WithChosenTypes *record)
{
	int digest = path_digest();
	MemoryContext outer = MemoryContextSwitchTo(record->statement->context);

	if (!uses_temporary_tables())
		record->checked_paths = lappend_int(record->checked_paths, digest);
	MemoryContextSwitchTo(outer);
}

static Oid *
chosen_types(const CachedPlanSource *statement, const Oid *declared)
{
	int count = statement->num_params;
	Oid *types = memcpy(palloc_array(Oid, count), declared, count * sizeof(Oid));

	parse_analyze_varparams(copyObject(statement->raw_parse_tree), statement->query_string, &types, &count, nullptr);
	return types;
}

/* PostgreSQL calls this before it analyzes the statement again. */
static void
check_types(ParseState *state, void *argument)
{
	WithChosenTypes *record = argument;
	CachedPlanSource *statement = record->statement;

	if (uses_temporary_tables() || !list_member_int(record->checked_paths, path_digest()))
	{
		Oid *types = chosen_types(statement, record->declared);

		for (int number = 0; number < statement->num_params; number++)
		{
			if (family_of(types[number]) != family_of(statement->param_types[number]))
				refuse_shared(psprintf("another type for $%d", number + 1));
		}
		note_checked_path(record);
	}
	setup_parse_fixed_parameters(state, statement->param_types, statement->num_params);
}

static bool
is_converted(void)
{
	int client = pg_get_client_encoding(), server = GetDatabaseEncoding();

	return client != server && client != PG_SQL_ASCII && server != PG_SQL_ASCII;
}

/*
 * If the text of a Parse message is converted, no pointer leads back to the message, and no hook runs before PostgreSQL
 * overwrites the declared types. But it allocates in MessageContext: first the text, then the array of these types, and
 * next for the parser, when debug_query_string is set.
 */
static void *
allocate_for_message(MemoryContext context, Size size, int flags)
{
	static void *last, *before_last;
	static Size last_size;
	void *chunk = usual_methods->alloc(context, size, flags);

	if (!debug_query_string)
	{
		before_last = last;
		last = chunk;
		last_size = size;
		copied_bytes = 0;
	}
	else if (before_last == debug_query_string)
	{
		copied_types = memcpy(usual_methods->alloc(context, last_size, 0), last, last_size);
		copied_bytes = last_size;
		before_last = last = nullptr;
	}
	return chunk;
}

/* Connections that never convert do not pay for the detour. */
static void
watch_messages_if_converted(void)
{
	static MemoryContextMethods methods;

	if (usual_methods || !is_converted())
		return;
	usual_methods = MessageContext->methods;
	methods = *usual_methods;
	methods.alloc = allocate_for_message;
	MessageContext->methods = &methods;
}

static void
assign_client_encoding(const char *value, void *extra)
{
	next_encoding_hook(value, extra);
	watch_messages_if_converted();
}

static void
note_types(CachedPlanSource *statement)
{
	Oid *declared = MemoryContextAllocZero(statement->context, statement->num_params * sizeof(Oid));

	/* PostgreSQL has overwritten the declared types. They follow the text in the message, unless that text is a converted copy. */
	if (!is_converted())
	{
		StringInfoData rest = {.data = strchr((char *) debug_query_string, '\0') + 1, .len = INT_MAX};
		int count = pq_getmsgint(&rest, sizeof(int16));

		for (int number = 0; number < count; number++)
			declared[number] = pq_getmsgint(&rest, sizeof(Oid));
	}
	else if (copied_bytes)
		memcpy(declared, copied_types, Min(copied_bytes, statement->num_params * sizeof(Oid)));
	if (memcmp(declared, statement->param_types, statement->num_params * sizeof(Oid)) == 0)
		return;

	WithChosenTypes *record = MemoryContextAlloc(statement->context, sizeof(WithChosenTypes));

	*record = (WithChosenTypes) {.statement = statement, .declared = declared};
	note_checked_path(record);
	statement->parserSetup = check_types;
	statement->parserSetupArg = record;
}

/* Call this when the Parse message of a named statement has succeeded. */
void
note_shared_statement(CachedPlanSource *statement)
{
	if (strchr(statement->query_string, '\\') || !pg_is_ascii(statement->query_string))
		note_spelling(statement);
	if (statement->num_params > 0 && stmt_requires_parse_analysis(statement->raw_parse_tree))
		note_types(statement);
}

void
start_shared_statements(void)
{
	next_encoding_hook = replace_assign_hook("client_encoding", assign_client_encoding);
	watch_messages_if_converted();
}
