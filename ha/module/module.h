/* What the files of the module call in each other. README.md describes the module. */
#pragma once

#include "postgres.h"

/* The prefix of the slots that `ha move` creates on its source. A move starts over after a failover. */
#define MOVE_SLOTS "kube_flask_move_"

void init_log_level(void);
void init_commit_wait(void);
void init_subscriptions(void);
void init_pooled_session(void);
void init_failover_slots(void);
void init_slot_copies(void);
void init_read_replicas(void);

bool is_shutting_down(void);
