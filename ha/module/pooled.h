/* What the files on PgBouncer's server connections call in each other. pooled_session.c calls the others. */
#pragma once

#include "module.h"

#include "libpq/libpq.h"
#include "nodes/parsenodes.h"
#include "utils/guc.h"
#include "utils/plancache.h"

/* The ends of the errors that transaction pooling causes. They are no hints, because many drivers do not show hints. */
#define ONE_TRANSACTION " cannot outlast a transaction at port 6432"
#define USE_5432 "; use port 5432 for this"
/* The parameter that names the temporary tables which were dropped for this client. */
#define LOST_TABLES "kube_flask.lost_tables"

/* pooled_settings.c */
void init_settings(void);
void start_settings(const char *login_options);
void report_empty_settings(void);
bool take_saved_settings(VariableSetStmt *statement, const char *query);
void restore_login_options(GucAction action);
void note_settings(void);
void commit_settings(void);
void report_settings(void);
void mask_application_name(const char *name);
void mark_as_lost(const char *parameter, const char *value);
bool is_lost(const char *parameter);
GucStringAssignHook replace_assign_hook(const char *name, GucStringAssignHook hook);

/* pooled_temporary.c */
void note_temporary_objects(void);
void commit_temporary_objects(void);
bool may_have_temporary_objects(void);
void drop_temporary_objects(void);
bool has_lost_tables(void);
bool names_lost_table(const char *message);
void check_table_creation(Node *statement);
void forget_lost_tables(Node *statement);

/* pooled_statements.c */
void start_statements(void);
void note_parsed_statement(void);
void note_sql_statement(const char *name);
void deallocate_sql_statement(const char *name);
bool is_expired_statement(const char *query);
bool is_being_analyzed_again(const char *query);
void drop_statements(void);

/* pooled_shared_statements.c */
void start_shared_statements(void);
void note_shared_statement(CachedPlanSource *statement);
void check_bound_statement(void);

/* pooled_plpgsql.c */
void start_plpgsql(void);
void note_created_function(Oid function);

/* pooled_random.c */
void start_random(void);
void check_random_function(Oid function);
void drop_seed(void);

/* pooled_copy.c */
bool hold_copy_error(char type, const char *body, size_t length, const PQcommMethods *next);

/* pooled_dblink.c */
void note_dblink_function(Oid function);
bool may_have_dblink_connections(void);
bool close_dblink_connections(void);

/* pooled_advisory_locks.c */
bool holds_session_advisory_lock(void);
