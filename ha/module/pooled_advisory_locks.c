/* Find out whether this backend holds an advisory lock for its session, without reading all locks as pg_locks does. */
#include "pooled.h"

#include "access/xact.h"
#include "storage/proc.h"

/* Return copies of the advisory locks that this backend holds, with its own modes in `grantMask`. */
static List *
held_advisory_locks(void)
{
	List *found = NIL;

	for (int partition = 0; partition < NUM_LOCK_PARTITIONS; partition++)
	{
		dlist_iter each;

		/* Only this backend adds advisory locks to its lists. */
		if (dlist_is_empty(&MyProc->myProcLocks[partition]))
			continue;
		LWLockAcquire(LockHashPartitionLockByIndex(partition), LW_SHARED);
		dlist_foreach(each, &MyProc->myProcLocks[partition])
		{
			PROCLOCK *hold = dlist_container(PROCLOCK, procLink, each.cur);

			if (hold->tag.myLock->tag.locktag_type == LOCKTAG_ADVISORY && hold->holdMask)
			{
				LOCK *copy = palloc_object(LOCK);

				*copy = (LOCK) {.tag = hold->tag.myLock->tag, .grantMask = hold->holdMask};
				found = lappend(found, copy);
			}
		}
		LWLockRelease(LockHashPartitionLockByIndex(partition));
	}
	return found;
}

/* Only the backend's private record of a lock names its owners, and taking the lock once more returns that record. */
static bool
is_held_by_session(const LOCK *lock, LOCKMODE mode)
{
	LOCALLOCK *record;
	bool is_found = false;

	if (!(lock->grantMask & LOCKBIT_ON(mode)))
		return false;
	if (!IsTransactionState())
		return true;
#if PG_VERSION_NUM >= 180000
	LockAcquireExtended(&lock->tag, mode, false, true, true, &record, false);
#else
	LockAcquireExtended(&lock->tag, mode, false, true, true, &record);
#endif
	for (int number = 0; number < record->numLockOwners; number++)
		is_found |= record->lockOwners[number].owner == nullptr;
	LockRelease(&lock->tag, mode, false);
	return is_found;
}

bool
holds_session_advisory_lock(void)
{
	List *locks = held_advisory_locks();
	bool is_found = false;

	foreach_ptr(LOCK, lock, locks)
		is_found |= is_held_by_session(lock, ShareLock) || is_held_by_session(lock, ExclusiveLock);
	list_free_deep(locks);
	return is_found;
}
