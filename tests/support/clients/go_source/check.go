// A check waits for the application to settle, and reports the period since the last check.

package main

import (
	"log"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

type report struct {
	Operations int               `json:"operations"`
	Failures   int               `json:"failures"`
	LongestGap float64           `json:"longest_gap"` // seconds
	Violations map[violation]int `json:"violations"`
}

func check(c *etcd.Client, patience time.Duration, expected []string) report {
	since, jobsBefore := time.Now(), 0
	locked(func() { jobsBefore = jobs })
	isUnexpected := func(kind violation) bool { return !slices.Contains(expected, string(kind)) }
	wrong := unsettled(c, since, jobsBefore)
	for slices.ContainsFunc(wrong, isUnexpected) && time.Since(since) < patience {
		wrong = unsettled(c, since, jobsBefore)
	}
	checkHistory()

	mu.Lock()
	defer mu.Unlock()
	for _, kind := range wrong {
		record(kind)
	}
	checkEvents()
	period := report{operations, failures, max(longestGap, time.Since(lastWrite)).Seconds(), violations}
	operations, failures, longestGap, violations = 0, 0, 0, map[violation]int{}
	return period
}

// unsettled returns the states that are wrong, but that waiting may cure.
func unsettled(c *etcd.Client, since time.Time, jobsBefore int) (wrong []violation) {
	var cached keyValues
	var rev, wantedRev int64
	locked(func() { wantedRev = topRev })
	time.Sleep(700 * time.Millisecond) // for the watch to reach that revision
	locked(func() { cached, rev = maps.Clone(cache), cacheRev })
	r, err := list(c, rev)

	mu.Lock()
	defer mu.Unlock()
	if lastWrite.Before(since) {
		return []violation{cannotWrite}
	}
	if err != nil || rev < wantedRev {
		log.Println("cache at revision", rev, "and writes at", wantedRev, err)
		return []violation{cacheStale}
	}
	stored := index(r.Kvs)
	if !maps.EqualFunc(cached, stored, func(a, b *mvccpb.KeyValue) bool { return a.String() == b.String() }) {
		wrong = append(wrong, cacheDiffers)
	}
	if kv := stored[serviceKey()]; kv == nil || kv.Lease != int64(service) {
		wrong = append(wrong, notRegistered)
	}
	if len(leadership.owners) == 0 {
		wrong = append(wrong, noLeader)
	}
	for id := range leadership.owners {
		if electedLease(stored) != sessions[id].Lease() {
			wrong = append(wrong, falseLeader)
		}
	}
	if jobs == jobsBefore {
		wrong = append(wrong, mutexStuck)
	}
	return wrong
}

// electedLease returns the lease of the oldest candidate, which is the leader according to etcd.
func electedLease(stored keyValues) etcd.LeaseID {
	var first *mvccpb.KeyValue
	for key, kv := range stored {
		if strings.HasPrefix(key, *prefix+"leader/") && (first == nil || kv.CreateRevision < first.CreateRevision) {
			first = kv
		}
	}
	if first == nil {
		return etcd.NoLease
	}
	return etcd.LeaseID(first.Lease)
}
