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
extern bool relay_has_all_servers(void);
extern void relay_close_servers(void);
extern void relay_close_unused(void);
extern void relay_flush_caches(void);

/* other_pools.c */
extern bool cancel_in_other_pools(CancelPacket * request);
extern void flush_other_pools(void);
extern bool handle_other_pool(POOL_CONNECTION * pool, StartupPacket *sp);

/* child.c */
extern bool startup_packets_match(StartupPacket *one, StartupPacket *other);
extern StartupPacket *StartupPacketCopy(StartupPacket *sp);
extern void release_client(void);
extern void follow_failover(void);
extern void enable_authentication_timeout(void);
extern void disable_authentication_timeout(void);

#endif							/* RELAY_H */
