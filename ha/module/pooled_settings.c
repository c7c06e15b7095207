/*
 * Let each client of PgBouncer keep its own SETs and login options.
 *
 * PgBouncer remembers for each client what the server has reported of the parameters in track_extra_parameters. Before a
 * client's transaction, it sends one query with a SET for each of them that differs on the server connection.
 *
 * All settings of a session are reported as one text, so that this works for parameters of any name. The text also
 * outlives a switchover, because PgBouncer has it. PgBouncer 1.24 ignores case when it compares values, and skips those
 * over 125 bytes, so the text is in lower case and is cut into kube_flask.session_0, kube_flask.session_1 and so on:
 *
 *	   !application_name=psql;+app.tenant=7;+search_path=%22%41cme%22;
 *
 * Entries with "!" are login options, to which RESET returns. A new client has the text "new", which no used connection
 * has, so its first transaction is preceded by the SETs of its login options.
 */
#include "pooled.h"

#include "common/hashfn.h"
#include "libpq/auth.h"
#include "libpq/pqformat.h"
#include "libpq/protocol.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/timeout.h"
#include "utils/varlena.h"

/* ha/pgpool/pgbouncer_settings.py has the same number of parts. */
constexpr int PARTS = 48;
constexpr int PART_BYTES = 120;
constexpr int MAX_BYTES = PARTS * PART_BYTES;
#define PART_PREFIX "kube_flask.session_"
#define NEW_CLIENT "new"
#define LOGIN_OPTION '!'
/* Reported in place of the value of a login option. PgBouncer would keep a real default after it has changed. */
#define NOT_GIVEN "DEFAULT /* not given */"

typedef struct config_generic Parameter;

/* The parts that PgBouncer has for this connection, and those that it has asked for in this transaction. */
static char reported[PARTS][PART_BYTES + 1];
static char wanted[PARTS][PART_BYTES + 1];
static bool is_wanted;

/* The client's login options, and the settings that login triggers have made for every client. */
static char login_text[MAX_BYTES + 1];
static char *initial_text;

static List *login_option_names;
/* The encoding in which PostgreSQL reads the next query, which may be PgBouncer's for another client. */
static int query_encoding;
/* The head of PostgreSQL's private list of the parameters that differ from their built-in defaults. */
static dlist_node *non_default_list;
/* The end of that list at the last report, or null if a statement may have changed a setting since. */
static dlist_node *reported_end;
static MemoryContext scratch;
static ClientAuthentication_hook_type next_authentication_hook;

static void
report(const char *name, const char *value)
{
	StringInfoData message;

	pq_beginmessage(&message, PqMsg_ParameterStatus);
	pq_sendstring(&message, name);
	pq_sendstring(&message, value);
	pq_endmessage(&message);
}

static void
report_part(int number)
{
	char name[NAMEDATALEN];

	snprintf(name, sizeof name, PART_PREFIX "%d", number);
	report(name, reported[number]);
}

/*
 * Call this after PostgreSQL has reported application_name. PgBouncer would not send a new client's name that differs from
 * it only in case, so it gets one with a space at the end. Drivers keep the real one, because they heed a parameter's case.
 */
void
mask_application_name(const char *name)
{
	char masked[NAMEDATALEN + 1];

	snprintf(masked, sizeof masked, "%s ", name);
	if (strcmp(name, GetConfigOptionResetString("application_name")) != 0)
		report("Application_Name", masked);
}

static bool
is_new(const char *text)
{
	return strncmp(text, NEW_CLIENT, strlen(NEW_CLIENT)) == 0;
}

/* Drivers need the real values of the parameters that PostgreSQL reports, such as TimeZone. */
static bool
is_reported(const Parameter *parameter)
{
	return parameter->flags & GUC_REPORT;
}

/* Return the parameters that are set for the session. Those of a transaction's mode cannot be reset, and end with it. */
static List *
session_parameters(void)
{
	List *found = NIL;

	for (dlist_node *node = non_default_list->next; node != non_default_list; node = node->next)
	{
		Parameter *parameter = dlist_container(Parameter, nondef_link, node);
		bool is_local = parameter->stack && parameter->stack->state != GUC_SET;

		if (parameter->source == PGC_S_SESSION && !is_local && !(parameter->flags & GUC_NO_RESET))
			found = lappend(found, parameter);
	}
	return found;
}

static void
append_escaped(StringInfo text, const char *value, bool folds_case)
{
	for (auto next = (const unsigned char *) value; *next; next++)
	{
		unsigned char byte = folds_case ? pg_ascii_tolower(*next) : *next;

		if (strchr("abcdefghijklmnopqrstuvwxyz0123456789_.,-/: ", byte))
			appendStringInfoChar(text, byte);
		else
			appendStringInfo(text, "%%%02x", byte);
	}
}

static char *
unescaped(char *value)
{
	char *end = value;

	for (const char *next = value; *next; next++)
	{
		bool is_escape = *next == '%' && next[1] && next[2];

		*end++ = is_escape ? strtol((char[]) {next[1], next[2], '\0'}, nullptr, 16) : *next;
		next += is_escape ? 2 : 0;
	}
	*end = '\0';
	pg_verifymbstr(value, end - value, false);
	return value;
}

static char *
entry_with(Parameter *parameter, char kind, const char *value)
{
	StringInfoData entry;

	initStringInfo(&entry);
	appendStringInfoChar(&entry, kind);
	append_escaped(&entry, parameter->name, true);
	appendStringInfoChar(&entry, '=');
	append_escaped(&entry, value, false);
	appendStringInfoChar(&entry, ';');
	return entry.data;
}

static char *
entry_of(Parameter *parameter, char kind)
{
	return entry_with(parameter, kind, ShowGUCOption(parameter, false));
}

static int
compare_entries(const ListCell *one, const ListCell *other)
{
	return strcmp(lfirst(one), lfirst(other));
}

/* The entries are sorted, so that clients with equal settings have equal texts. A change of role comes last. */
static char *
text_of(List *parameters)
{
	List *entries = NIL;
	StringInfoData text;

	foreach_ptr(Parameter, parameter, parameters)
	{
		char *entry = entry_of(parameter, LOGIN_OPTION);

		if (strstr(login_text, entry))
			continue;
		entry[0] = strcmp(parameter->name, "role") == 0 ? '2'
			: strcmp(parameter->name, "session_authorization") == 0 ? '1' : '+';
		entries = lappend(entries, entry);
	}
	list_sort(entries, compare_entries);

	initStringInfo(&text);
	appendStringInfoString(&text, login_text);
	foreach_ptr(char, entry, entries)
		appendStringInfoString(&text, entry);
	if (text.len > MAX_BYTES)
		ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				errmsg("a session's settings cannot exceed %d bytes at port 6432" USE_5432, MAX_BYTES),
				errhint("SET LOCAL has no such limit."));
	return text.data;
}

/* Set the parameters in this text with the session's own rights, because a client can write any text. */
static void
set_all(const char *text, GucAction action, bool keeps_own_values)
{
	char *rest;

	for (char *entry = strtok_r(pstrdup(text), ";", &rest); entry; entry = strtok_r(nullptr, ";", &rest))
	{
		char *equals = strchr(entry + 1, '=');

		if (!equals)
			ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid value for " PART_PREFIX "0"));
		*equals = '\0';

		const char *name = unescaped(entry + 1);
		Parameter *parameter = find_option(name, false, true, ERROR);

		if (!(keeps_own_values && parameter && parameter->source == PGC_S_SESSION))
			set_config_option(name, unescaped(equals + 1), PGC_USERSET, PGC_S_SESSION, action, true, ERROR, false);
	}
}

void
restore_login_options(GucAction action)
{
	set_all(login_text, action, true);
}

/* Return the login options of a new client, after PgBouncer has set those that this connection had otherwise. */
static char *
given_login_options(void)
{
	StringInfoData text;

	initStringInfo(&text);
	foreach_ptr(char, name, login_option_names)
	{
		Parameter *parameter = find_option(name, false, false, ERROR);
		bool is_sent = debug_query_string && strstr(debug_query_string, psprintf("SET %s=", name));
		bool is_given = is_reported(parameter)
			? strcmp(GetConfigOption(name, false, false), GetConfigOptionResetString(name)) != 0 : is_sent;

		/* PgBouncer does not send a very long name, and the previous client's must not take its place. */
		if (strcmp(name, "application_name") == 0)
			is_given &= is_sent;

		if (is_given)
		{
			/* PostgreSQL does not convert login options, so restore the bytes that the client has sent. */
			const char *value = ShowGUCOption(parameter, false);

			value = pg_server_to_any(value, strlen(value), query_encoding);
			appendStringInfoString(&text, entry_with(parameter, LOGIN_OPTION, value));
		}
	}
	return text.data;
}

/* Replace the previous client's settings. */
static void
set_wanted_settings(void)
{
	char *text = "";

	for (int number = 0; number < PARTS && strlen(text) == (size_t) number * PART_BYTES; number++)
		text = psprintf("%s%s", text, wanted[number]);

	bool is_first_client = is_new(text) && is_new(reported[0]);

	if (is_new(text))
		text = psprintf("%s%s", given_login_options(), initial_text);
	if (!is_first_client)
	{
		SetPGVariable("session_authorization", NIL, false);
		ResetAllOptions();
		set_all(text, GUC_ACTION_SET, false);
	}

	const char *end = text;

	while (*end == LOGIN_OPTION && strchr(end, ';'))
		end = strchr(end, ';') + 1;
	if (end - text > MAX_BYTES)
		ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("the login options are too long" USE_5432));
	strlcpy(login_text, text, end - text + 1);
}

static bool
begins_with_login_option(const char *query)
{
	foreach_ptr(char, name, login_option_names)
	{
		const char *start = psprintf("SET %s=", name);

		if (strncmp(query, start, strlen(start)) == 0 && query[strlen(query) - 1] == ';')
			return true;
	}
	return false;
}

/* PgBouncer's query runs with the previous client's settings, which must not affect it. */
static void
disregard_previous_client(const char *name)
{
	disable_timeout(STATEMENT_TIMEOUT, false);
	disable_timeout(TRANSACTION_TIMEOUT, false);
	QueryCancelPending = TransactionTimeoutPending = false;

	/* A value such as "ISO" keeps the present order of day and month. */
	if (strcmp(name, "datestyle") == 0)
		SetConfigOption(name, nullptr, PGC_USERSET, PGC_S_SESSION);
}

/* Note what PgBouncer asks for with this SET, and return true if it is a part of the text. */
bool
take_saved_settings(VariableSetStmt *statement, const char *query)
{
	unsigned number;
	bool is_part = sscanf(statement->name, PART_PREFIX "%2u", &number) == 1 && number < PARTS;

	if (strstr(query, "SET " PART_PREFIX))
		disregard_previous_client(statement->name);

	/* New clients have the same text as their pool's first connection, which knows PgBouncer's query by its spelling. */
	if (!is_wanted && (is_part || (is_new(reported[0]) && begins_with_login_option(query))))
	{
		memcpy(wanted, reported, sizeof wanted);
		is_wanted = true;
	}
	if (is_part)
		strlcpy(wanted[number], ExtractSetVariableArgs(statement), sizeof wanted[number]);
	return is_part;
}

/*
 * Refuse what could not be set again on another connection: temp_buffers, which is fixed after a temporary table's first
 * use, and what needs the rights of a SECURITY DEFINER function or of a SET ROLE.
 */
static void
refuse_unless_settable(Parameter *parameter)
{
	const char *name = parameter->name;
	/* The settings are restored before a SET ROLE, but with the role that ALTER ROLE ... SET role has chosen. */
	bool has_set_role = find_option("role", false, false, ERROR)->source == PGC_S_SESSION;
	Oid role = has_set_role ? GetSessionUserId() : GetOuterUserId();

	if (strcmp(name, "temp_buffers") == 0)
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("temp_buffers" ONE_TRANSACTION USE_5432));
	if (parameter->context == PGC_USERSET || pg_parameter_aclcheck(name, role, ACL_SET) == ACLCHECK_OK)
		return;
	if (strcmp(pstrdup(GetConfigOption(name, false, false)), GetConfigOptionResetString(name)) != 0)
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				errmsg("a SET of \"%s\" with another role's rights" ONE_TRANSACTION USE_5432, name),
				errhint("SET LOCAL works at both ports."));
	SetConfigOption(name, nullptr, PGC_SUSET, PGC_S_SESSION);
}

/* Call this before whatever can change a setting. Searching for changes costs 4% of a short transaction. */
void
note_settings(void)
{
	reported_end = nullptr;
}

/* An extension can also set a parameter of its own in a hook, which appends it to the list. */
static bool
may_have_changed(void)
{
	return non_default_list->prev != reported_end;
}

/* Before a commit, set what PgBouncer has asked for, and refuse settings that the client could not keep. */
void
commit_settings(void)
{
	bool has_changed = false;

	if (!may_have_changed())
		return;
	if (is_wanted)
		set_wanted_settings();
	is_wanted = false;

	foreach_ptr(Parameter, parameter, session_parameters())
	{
		if (parameter->stack)
		{
			refuse_unless_settable(parameter);
			has_changed = true;
		}
	}
	if (has_changed)
		text_of(session_parameters());
}

/*
 * All clients share the prepared statements, which were analyzed and planned with the settings of one of them: its role
 * was checked for the schemas, its locale has read the literals, and immutable functions have read any parameter.
 */
static void
reparse_if_settings_differ(List *parameters)
{
	static uint64 last_digest;
	uint64 digest = 0;

	foreach_ptr(Parameter, parameter, parameters)
	{
		/* Many applications give each of their processes another name, and other temporary tables. */
		if (strcmp(parameter->name, "application_name") != 0 && strcmp(parameter->name, LOST_TABLES) != 0)
		{
			const char *entry = entry_of(parameter, '+');

			digest += hash_bytes_extended((const unsigned char *) entry, strlen(entry), 0);
		}
	}
	if (digest != last_digest)
		ResetPlanCache();
	last_digest = digest;
}

/* Between two transactions, report the parts of the text that have changed. */
void
report_settings(void)
{
	if (!may_have_changed())
		return;

	MemoryContext outer = MemoryContextSwitchTo(scratch);

	is_wanted = false;
	restore_login_options(GUC_ACTION_SET);
	query_encoding = pg_get_client_encoding();
	ReportChangedGUCOptions();

	List *parameters = session_parameters();
	const char *rest = text_of(parameters);

	reparse_if_settings_differ(parameters);
	if (!initial_text)
	{
		initial_text = MemoryContextStrdup(TopMemoryContext, rest);
		report_empty_settings();
	}
	else
	{
		for (int number = 0; number < PARTS; number++, rest += strnlen(rest, PART_BYTES))
		{
			if (strncmp(reported[number], rest, PART_BYTES) != 0)
			{
				strlcpy(reported[number], rest, sizeof reported[number]);
				report_part(number);
			}
		}
		reported_end = non_default_list->prev;
	}
	MemoryContextSwitchTo(outer);
	MemoryContextReset(scratch);
}

/* Note in a parameter, which goes with the client, that some of its state was dropped. */
void
mark_as_lost(const char *parameter, const char *value)
{
	note_settings();
	SetConfigOption(parameter, value, PGC_USERSET, PGC_S_SESSION);
}

bool
is_lost(const char *parameter)
{
	const char *value = GetConfigOption(parameter, true, false);

	return value && value[0] != '\0';
}

GucStringAssignHook
replace_assign_hook(const char *name, GucStringAssignHook hook)
{
	auto parameter = (struct config_string *) find_option(name, false, false, ERROR);
	GucStringAssignHook before = parameter->assign_hook;

	parameter->assign_hook = hook;
	return before;
}

/* Report the text of new clients. PgBouncer sets no parameter of which it lacks a value. */
void
report_empty_settings(void)
{
	snprintf(reported[0], sizeof reported[0], NEW_CLIENT " %d", MyProcPid);
	for (int number = 0; number < PARTS; number++)
		report_part(number);
}

/* `login_options` lists the parameters that PgBouncer accepts at login, in the spelling of its SETs. */
void
start_settings(const char *login_options)
{
	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

	scratch = AllocSetContextCreate(TopMemoryContext, "kube_flask settings", ALLOCSET_DEFAULT_SIZES);
	SplitGUCList(pstrdup(login_options), ',', &login_option_names);
	MemoryContextSwitchTo(outer);

	/* PostgreSQL 18 reports it, but PgBouncer would send some values back as invalid SQL. */
	find_option("search_path", false, false, ERROR)->flags &= ~GUC_REPORT;
	foreach_ptr(char, name, login_option_names)
	{
		if (!is_reported(find_option(name, false, false, ERROR)))
			report(name, NOT_GIVEN);
	}
}

/* PgBouncer opens a connection for replication with all the values that it has for the client. */
static void
remove_options_not_given(Port *port, int status)
{
	for (int value = list_length(port->guc_options) - 1; value > 0; value -= 2)
	{
		if (strcmp(list_nth(port->guc_options, value), NOT_GIVEN) == 0)
			port->guc_options = list_delete_nth_cell(list_delete_nth_cell(port->guc_options, value), value - 1);
	}
	if (next_authentication_hook)
		next_authentication_hook(port, status);
}

void
init_settings(void)
{
	static bool is_loaded;

	/* The pooler pods read this parameter. Setting it puts it at the end of the list, just before the list's head. */
	DefineCustomBoolVariable("kube_flask.loaded", "Shows that the library kube_flask is loaded.", nullptr, &is_loaded,
							 false, PGC_INTERNAL, GUC_DISALLOW_IN_FILE, nullptr, nullptr, nullptr);
	SetConfigOption("kube_flask.loaded", "on", PGC_INTERNAL, PGC_S_OVERRIDE);
	non_default_list = find_option("kube_flask.loaded", false, false, ERROR)->nondef_link.next;

	next_authentication_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = remove_options_not_given;
}
