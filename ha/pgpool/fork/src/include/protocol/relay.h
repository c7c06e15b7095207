/*
 * relay.h
 *
 * Sessions that are relayed to one backend, and messages between pooler pods.
 */
#ifndef RELAY_H
#define RELAY_H

#include "pool.h"

/* relay.c */
extern bool relay_wanted(StartupPacket *sp);
extern void relay_session(POOL_CONNECTION * client, StartupPacket *sp, bool reads);
extern bool relay_cancel(CancelPacket * request);

/* other_pools.c */
extern bool cancel_in_other_pools(CancelPacket * request);
extern bool handle_other_pool(POOL_CONNECTION * pool, StartupPacket *sp);

/* child.c */
extern StartupPacket *StartupPacketCopy(StartupPacket *sp);
extern void release_client(void);
extern void follow_failover(void);
extern void enable_authentication_timeout(void);
extern void disable_authentication_timeout(void);

#endif							/* RELAY_H */
