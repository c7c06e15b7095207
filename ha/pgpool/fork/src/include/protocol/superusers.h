/*
 * superusers.h
 *
 * No superuser logs in through pgpool.
 */
#ifndef SUPERUSERS_H
#define SUPERUSERS_H

#include "pool.h"

extern void refuse_superuser(POOL_CONNECTION * client, POOL_CONNECTION * server);
extern void refuse_superuser_before_ready(POOL_CONNECTION * client, POOL_CONNECTION * server);

#endif
