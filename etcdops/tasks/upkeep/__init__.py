"""A cluster that looks after itself: the jobs that are due, in one run or by a
timer."""
