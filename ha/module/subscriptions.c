/*
 * Make subscriptions commit synchronously, so that a failover loses no row that they have received.
 *
 * A subscription's worker replaces the server's synchronous_commit with its own option, whose default is off. It then
 * reports to the publisher what is flushed locally, and the publisher never sends that again.
 */
#include "module.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "replication/logicalworker.h"
#include "replication/syncrep.h"
#include "replication/worker_internal.h"
#include "utils/guc_tables.h"

static bool is_enabled;

/* PostgreSQL stores the option as it was spelled. Any other spelling than the default, such as false, is a choice. */
static bool
has_default_option(void)
{
	return IsLogicalWorker() && MySubscription && strcmp(MySubscription->synccommit, "off") == 0;
}

static bool
must_be_synchronous(void)
{
	return has_default_option() && is_enabled && SyncRepStandbyNames[0] != '\0';
}

/* A worker sets its option at its start, and again after any change of the subscription. */
static bool
check_synchronous_commit(int *value, void **, GucSource source)
{
	if (source == PGC_S_OVERRIDE && must_be_synchronous())
		*value = SYNCHRONOUS_COMMIT_ON;
	return true;
}

static void
before_commit(XactEvent event, void *)
{
	static bool has_awaited_earlier_wal;

	if (event != XACT_EVENT_PRE_COMMIT || !has_default_option())
		return;

	/* kube_flask.synchronous_subscriptions can change while the worker runs. */
	if (must_be_synchronous() != (synchronous_commit == SYNCHRONOUS_COMMIT_ON))
		SetConfigOption("synchronous_commit", MySubscription->synccommit, PGC_BACKEND, PGC_S_OVERRIDE);

	/* A worker begins by reporting its predecessor's position, which after a restart only this instance may have. */
	if (!has_awaited_earlier_wal)
	{
		HOLD_INTERRUPTS();
		SyncRepWaitForLSN(GetFlushRecPtr(nullptr), false);
		RESUME_INTERRUPTS();
		has_awaited_earlier_wal = true;
	}
}

void
init_subscriptions(void)
{
	DefineCustomBoolVariable("kube_flask.synchronous_subscriptions",
							 "Makes subscriptions with the default synchronous_commit wait for the standbys.",
							 nullptr, &is_enabled, true, PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	((struct config_enum *) find_option("synchronous_commit", false, false, ERROR))->check_hook = check_synchronous_commit;
	RegisterXactCallback(before_commit, nullptr);
}
