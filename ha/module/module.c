/* The entry point of the library kube_flask, which every instance preloads. */
#include "module.h"

#include "fmgr.h"
#include "miscadmin.h"

PG_MODULE_MAGIC;

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR, errmsg("kube_flask must be loaded through shared_preload_libraries"));

	init_log_level();
	init_commit_wait();
	init_subscriptions();
	init_pooled_session();
	init_failover_slots();
	init_slot_copies();
	init_read_replicas();
}
