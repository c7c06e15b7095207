/* Close the connections that dblink_connect() has left open, through which the next client's queries would go. */
#include "pooled.h"

#include "access/transam.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/lsyscache.h"

static bool may_have_connections;
static object_access_hook_type next_access_hook;

static void
note_function(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE && object >= FirstNormalObjectId)
	{
		char *name = get_func_name(object);

		if (name)
		{
			may_have_connections |= strcmp(name, "dblink_connect") == 0 || strcmp(name, "dblink_connect_u") == 0;
			pfree(name);
		}
	}
	if (next_access_hook)
		next_access_hook(access, catalog, object, column, argument);
}

/* Call a function of dblink with one argument, or with none if `name` is 0. Return 0 for null. */
static Datum
call(const char *function, Datum name)
{
	LOCAL_FCINFO(arguments, 1);

	InitFunctionCallInfoData(*arguments, nullptr, name ? 1 : 0, InvalidOid, nullptr, nullptr);
	arguments->args[0] = (NullableDatum) {.value = name};
	return ((PGFunction) load_external_function("$libdir/dblink", function, true, nullptr)) (arguments);
}

/* dblink does not list the unnamed connection, and raises an error if there is none. */
static bool
close_unnamed(void)
{
	MemoryContext context = CurrentMemoryContext;
	uint32 held_interrupts = InterruptHoldoffCount;
	volatile bool was_open = true;

	PG_TRY();
	{
		call("dblink_disconnect", 0);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		InterruptHoldoffCount = held_interrupts;
		was_open = false;
	}
	PG_END_TRY();
	return was_open;
}

bool
may_have_dblink_connections(void)
{
	return may_have_connections;
}

/* Return whether any was open. */
bool
close_dblink_connections(void)
{
	Datum *names;
	int count = 0;

	if (!may_have_connections)
		return false;

	Datum named = call("dblink_get_connections", 0);

	if (named)
		deconstruct_array_builtin(DatumGetArrayTypeP(named), TEXTOID, &names, nullptr, &count);
	for (int number = 0; number < count; number++)
		call("dblink_disconnect", names[number]);
	may_have_connections = false;
	return close_unnamed() || count > 0;
}

void
start_dblink(void)
{
	next_access_hook = object_access_hook;
	object_access_hook = note_function;
}
