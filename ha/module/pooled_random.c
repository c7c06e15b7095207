/* Let setseed() last for one transaction, and give its client an error in place of other numbers later. */
#include "pooled.h"

#include "common/pg_prng.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/guc_tables.h"

#define LOST_SEED "kube_flask.lost_seed"

static bool is_seeded;
static GucRealCheckHook next_check_hook;

static bool
is_random(Oid function)
{
	return function == F_RANDOM_ || function == F_RANDOM_NORMAL || function == F_RANDOM_INT4_INT4 ||
		function == F_RANDOM_INT8_INT8 || function == F_RANDOM_NUMERIC_NUMERIC;
}

void
check_random_function(Oid function)
{
	if (function == F_SETSEED)
		is_seeded = true;
	if (is_random(function) && !is_seeded && is_lost(LOST_SEED))
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				errmsg("the seed of random()" ONE_TRANSACTION USE_5432),
				errhint("Call setseed() in this transaction, or run RESET " LOST_SEED " for unseeded numbers."));
}

static bool
check_seed(double *value, void **extra, GucSource source)
{
	is_seeded |= source >= PGC_S_INTERACTIVE;
	return next_check_hook(value, extra, source);
}

void
drop_seed(void)
{
	if (!is_seeded)
		return;
	DirectFunctionCall1(setseed, Float8GetDatum(pg_prng_double(&pg_global_prng_state)));
	mark_as_lost(LOST_SEED, "on");
	is_seeded = false;
}

void
start_random(void)
{
	auto seed = (struct config_real *) find_option("seed", false, false, ERROR);

	next_check_hook = seed->check_hook;
	seed->check_hook = check_seed;
}
