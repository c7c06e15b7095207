"""The aged shape of the life-cycle test: a year in minutes. A sequence gets it by having one of the AGED_VARIANTS.

The installation begins with the data of history.py. The steps move the wall clock, and the agents' own schedule makes
and expires the backups. checks.py has the rules that this shape adds.

What differs from a real year:

- The clock jumps. The schedule makes one backup for each jump, and a leak that needs many polls does not show.
- The long archive lies before the oldest backup, and exists only in the bucket's listings.
- The free space of the data volumes is what a step says, whatever is written. That of the bucket is real.
- The database is small, and has few tables. The bucket holds up each scheduled backup until a large one's WAL and
  checkpoint have passed.
- Costs are counted in requests and memory. Durations are not compared, because they depend on the machine's load.
"""
