"""``Keystore.update`` for the CAs alone, or for the certificates of some members."""

from dataclasses import replace
from functools import partial


def make_ca(store, now, mark="", *, is_new=False, dry_run=False):
    cas = store.ca_stems(is_new=is_new)
    return replace(store, mark=mark).update(now, cas=cas, dry_run=dry_run)


def make_leaves(store, members, now, *, dry_run=False):
    return store.update(now, store.requests(members), dry_run=dry_run)


plan_ca = partial(make_ca, dry_run=True)
plan_leaves = partial(make_leaves, dry_run=True)
