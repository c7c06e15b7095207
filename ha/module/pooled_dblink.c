/* Close the connections that dblink_connect() has left open, through which the next client's queries would go. */
#include "pooled.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/lsyscache.h"

static bool may_have_connections;

void
note_dblink_function(Oid function)
{
	char *name = get_func_name(function);

	if (name)
	{
		may_have_connections |= strcmp(name, "dblink_connect") == 0 || strcmp(name, "dblink_connect_u") == 0;
		pfree(name);
	}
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
