/* What the files of the module call in each other. README.md describes the module. */
#pragma once

#include "postgres.h"

void init_log_level(void);
void init_commit_wait(void);
void init_subscriptions(void);
void init_pooled_session(void);
