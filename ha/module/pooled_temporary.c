/*
 * Let a temporary table end with its transaction, as with ON COMMIT DROP.
 *
 * A later use of the table fails by itself. What would go wrong without an error is refused: a table that has the name
 * of a permanent one, and CREATE TEMPORARY TABLE IF NOT EXISTS after a table was dropped. The dropped tables' names go with
 * the client, so that pooled_session.c can also refuse code that carries on without one of them.
 */
#include "pooled.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "commands/tablecmds.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

/* LOST_TABLES has each name between two slashes, or this value if the names do not fit. */
#define ANY_TABLE "any"
constexpr size_t MAX_LOST_BYTES = 400;

static bool may_have_objects;

[[noreturn]] static void
refuse(const char *what)
{
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("%s" ONE_TRANSACTION USE_5432, what),
			errhint("CREATE TEMPORARY TABLE ... ON COMMIT DROP works at both ports."));
}

/* All schemas count, because the client can change its search_path before it uses the name again. */
static bool
is_permanent_name(const char *name)
{
	ScanKeyData key;
	bool is_found = false;

	ScanKeyInit(&key, Anum_pg_class_relname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum(name));

	Relation relations = table_open(RelationRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(relations, ClassNameNspIndexId, true, nullptr, 1, &key);

	for (HeapTuple row; !is_found && (row = systable_getnext(scan));)
		is_found = ((Form_pg_class) GETSTRUCT(row))->relpersistence != RELPERSISTENCE_TEMP;
	systable_endscan(scan);
	table_close(relations, AccessShareLock);
	return is_found;
}

static const char *
lost_tables(void)
{
	return has_lost_tables() ? GetConfigOption(LOST_TABLES, false, false) : "";
}

static void
note_lost_table(const char *name)
{
	const char *entry = psprintf("/%s/", name), *lost = lost_tables();

	if (strcmp(lost, ANY_TABLE) != 0 && !strstr(lost, entry))
		mark_as_lost(LOST_TABLES, strlen(lost) + strlen(entry) > MAX_LOST_BYTES ? ANY_TABLE : psprintf("%s%s", lost, entry));
}

static void
refuse_unless_droppable(const FormData_pg_depend *object)
{
	if (object->classid != RelationRelationId)
		refuse("a temporary function or type");

	const char *name = get_rel_name(object->objid);

	if (is_permanent_name(name))
		refuse(psprintf("the temporary table \"%s\", which has the name of a permanent one,", name));
	note_lost_table(name);
}

/* Return whether there is a temporary object, and raise an error if one cannot be dropped. */
static bool
check_objects(void)
{
	Oid schema, toast_schema;
	ScanKeyData keys[2];
	bool is_found = false;

	GetTempNamespaceState(&schema, &toast_schema);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(schema));

	Relation dependencies = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(dependencies, DependReferenceIndexId, true, nullptr, lengthof(keys), keys);

	for (HeapTuple row; (row = systable_getnext(scan)); is_found = true)
		refuse_unless_droppable((Form_pg_depend) GETSTRUCT(row));
	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return is_found;
}

void
note_temporary_objects(void)
{
	may_have_objects |= (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) != 0;
}

/* Call this before the last commit of a statement. */
void
commit_temporary_objects(void)
{
	if (!may_have_objects)
		return;

	/* PostgreSQL would run ON COMMIT DROP only afterwards. */
	PreCommit_on_commit_actions();
	CommandCounterIncrement();
	if (check_objects())
		drop_temporary_objects();
	may_have_objects = false;
}

bool
may_have_temporary_objects(void)
{
	return may_have_objects;
}

void
drop_temporary_objects(void)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	ResetTempTableNamespace();
	PopActiveSnapshot();
}

bool
has_lost_tables(void)
{
	return is_lost(LOST_TABLES);
}

static bool
is_in_name(char byte)
{
	return isalnum((unsigned char) byte) || byte == '_';
}

/* Return whether an error message, in any language, has the name of a table that was dropped. */
bool
names_lost_table(const char *message)
{
	char names[MAX_LOST_BYTES + 1], *rest;

	strlcpy(names, lost_tables(), sizeof names);
	if (strcmp(names, ANY_TABLE) == 0)
		return true;
	for (char *name = strtok_r(names, "/", &rest); name; name = strtok_r(nullptr, "/", &rest))
	{
		for (const char *found = message; (found = strstr(found, name)); found++)
		{
			if (found > message && !is_in_name(found[-1]) && !is_in_name(found[strlen(name)]))
				return true;
		}
	}
	return false;
}

/* After these statements, a plain PostgreSQL would not have the table either. */
void
forget_lost_tables(Node *statement)
{
	if (IsA(statement, DiscardStmt) && ((DiscardStmt *) statement)->target == DISCARD_TEMP && has_lost_tables())
		mark_as_lost(LOST_TABLES, nullptr);
	if (!IsA(statement, DropStmt) || ((DropStmt *) statement)->removeType != OBJECT_TABLE)
		return;
	foreach_node(List, name, ((DropStmt *) statement)->objects)
	{
		const char *entry = psprintf("/%s/", strVal(llast(name))), *lost = lost_tables(), *found = strstr(lost, entry);

		if (found && (list_length(name) == 1 || strcmp(strVal(linitial(name)), "pg_temp") == 0))
			mark_as_lost(LOST_TABLES, psprintf("%.*s%s", (int) (found - lost), lost, found + strlen(entry)));
	}
}

/* Refuse a statement that would put an empty table in the place of one that the client has filled. */
void
check_table_creation(Node *statement)
{
	const RangeVar *table = nullptr;

	if (IsA(statement, CreateStmt))
	{
		auto create = (CreateStmt *) statement;

		if (create->if_not_exists && create->oncommit <= ONCOMMIT_PRESERVE_ROWS)
			table = create->relation;
	}
	else if (IsA(statement, CreateTableAsStmt))
	{
		auto create = (CreateTableAsStmt *) statement;

		if (create->if_not_exists && create->into->onCommit <= ONCOMMIT_PRESERVE_ROWS)
			table = create->into->rel;
	}
	else if (IsA(statement, CreateSeqStmt) && ((CreateSeqStmt *) statement)->if_not_exists)
		table = ((CreateSeqStmt *) statement)->sequence;

	if (table && has_lost_tables() &&
		(table->relpersistence == RELPERSISTENCE_TEMP || (table->schemaname && strcmp(table->schemaname, "pg_temp") == 0)))
		refuse("IF NOT EXISTS could miss the rows of an earlier temporary table, which");
}
