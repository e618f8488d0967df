// The cache of all keys. Its watch resumes from the last revision, and it lists the keys again only after a compaction.

package main

import (
	"context"
	"errors"
	"log"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
)

type keyValues = map[string]*mvccpb.KeyValue

var (
	cache        = keyValues{}
	cacheRev     int64
	listRev      int64
	watched      = map[int64]bool{} // the revisions of the events
	acknowledged = map[int64]bool{} // the revisions of writes, until they are compared with the events
)

func inform(c *etcd.Client) {
	for mustList := true; ; time.Sleep(500 * time.Millisecond) {
		if mustList {
			r, err := list(c, 0)
			if err != nil {
				continue
			}
			locked(func() { cache, cacheRev, listRev = index(r.Kvs), r.Header.Revision, r.Header.Revision })
		}
		mustList = errors.Is(watch(c), rpctypes.ErrCompacted)
	}
}

// watch applies events until the watch fails, and returns its error.
func watch(c *etcd.Client) (err error) {
	ctx, cancel := context.WithCancel(etcd.WithRequireLeader(bg))
	defer cancel()
	for r := range c.Watch(ctx, *prefix, etcd.WithPrefix(), etcd.WithRev(cacheRev+1)) {
		if err = r.Err(); err != nil {
			log.Println("watch at revision", cacheRev, "failed:", err)
		}
		locked(func() { applyAll(r.Events) })
	}
	return err
}

func applyAll(events []*etcd.Event) {
	before := cacheRev
	for _, event := range events {
		if planted["frozen-watch"] || event.IsModify() && fires("drop-event") {
			continue
		}
		apply(event, before)
		if fires("repeat-event") {
			apply(event, cacheRev)
		}
	}
}

// apply updates the cache. A revision is never split between responses, and each put raises the version by one.
func apply(event *etcd.Event, before int64) {
	kv, key := event.Kv, string(event.Kv.Key)
	old := cache[key]
	isDelete := event.Type == mvccpb.DELETE
	switch {
	case kv.ModRevision <= before, kv.ModRevision < cacheRev, old != nil && old.ModRevision == kv.ModRevision:
		record(watchOrder, key, kv.ModRevision, "after", cacheRev)
	case old == nil && (isDelete || kv.Version != 1), old != nil && !isDelete && kv.Version != old.Version+1:
		record(watchGap, kv, "after", old)
	}
	cache[key], cacheRev, watched[kv.ModRevision] = kv, kv.ModRevision, true
	if isDelete {
		delete(cache, key)
	}
}

// checkEvents verifies that the watch has delivered every acknowledged write that it has passed. The caller holds mu.
func checkEvents() {
	for rev := range acknowledged {
		if rev > cacheRev {
			continue
		}
		delete(acknowledged, rev)
		if rev > listRev && !watched[rev] {
			record(watchGap, "no event for revision", rev)
		}
	}
}

func index(kvs []*mvccpb.KeyValue) keyValues {
	byKey := keyValues{}
	for _, kv := range kvs {
		byKey[string(kv.Key)] = kv
	}
	return byKey
}
