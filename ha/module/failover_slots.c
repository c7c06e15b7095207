/*
 * On a primary, give every logical slot the flag `failover`, whatever its consumer asked for. A temporary one is never
 * copied, but its consumer must not receive a change that a failover removes either.
 *
 * PostgreSQL sends a change through such a slot only once the standbys in synchronized_standby_slots have it. It has no
 * hook for creating or altering a slot, so all slots are checked at two points:
 *
 * - before each commit, so a slot has the flag before there is a change to send;
 * - before a client learns that its command has finished, because a copied or altered slot has changes already.
 *
 * The next checkpoint saves the flag. After a crash the transaction of the first login sets it again.
 */
#include "module.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "replication/slot.h"

static const PQcommMethods *plain_methods;
static PQcommMethods methods;

static bool
lacks_flag(const ReplicationSlot *slot)
{
	return slot->in_use && !slot->data.failover && SlotIsLogical(slot) &&
		strncmp(NameStr(slot->data.name), MOVE_SLOTS, strlen(MOVE_SLOTS)) != 0;
}

static void
flag_slots(void)
{
	if (RecoveryInProgress())
		return;

	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		/* Nearly every call ends with this check, which therefore takes no lock. */
		if (!lacks_flag(slot))
			continue;

		LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
		SpinLockAcquire(&slot->mutex);
		if (lacks_flag(slot))
			slot->data.failover = slot->just_dirtied = slot->dirty = true;
		SpinLockRelease(&slot->mutex);
		LWLockRelease(ReplicationSlotControlLock);
	}
}

static void
on_transaction(XactEvent event, void *)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		flag_slots();
}

static int
put_message(char type, const char *body, size_t length)
{
	if (type == PqMsg_CommandComplete)
		flag_slots();
	return plain_methods->putmessage(type, body, length);
}

void
init_failover_slots(void)
{
	if (wal_level < WAL_LEVEL_LOGICAL)
		return;

	RegisterXactCallback(on_transaction, nullptr);
	plain_methods = PqCommMethods;
	methods = *plain_methods;
	methods.putmessage = put_message;
	PqCommMethods = &methods;
}
