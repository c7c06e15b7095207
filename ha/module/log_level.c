/*
 * Let emit_log_hook see every warning and error, whatever log_min_messages says.
 *
 * PostgreSQL calls that hook only for messages that it is going to log, and commit_wait.c depends on one warning. So the
 * level that PostgreSQL obeys is at most WARNING, and the configured level is applied here.
 */
#include "module.h"

#include "utils/guc_tables.h"

static int configured_level;
static emit_log_hook_type next_log_hook;

/* Return the position of a level in the order of log_min_messages, where LOG lies between ERROR and FATAL. */
static int
rank(int level)
{
	return level == LOG || level == LOG_SERVER_ONLY ? 2 * ERROR + 1 : 2 * level;
}

static void
assign_level(int level, void *)
{
	log_min_messages = rank(level) > rank(WARNING) ? WARNING : level;
}

static void
apply_configured_level(ErrorData *message)
{
	if (rank(message->elevel) < rank(configured_level))
		message->output_to_server = false;
	else if (next_log_hook)
		next_log_hook(message);
}

void
init_log_level(void)
{
	auto parameter = (struct config_enum *) find_option("log_min_messages", false, false, ERROR);

	configured_level = log_min_messages;
	parameter->variable = &configured_level;
	parameter->assign_hook = assign_level;
	assign_level(configured_level, nullptr);

	next_log_hook = emit_log_hook;
	emit_log_hook = apply_configured_level;
}
