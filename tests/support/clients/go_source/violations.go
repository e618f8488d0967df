// The kinds of violations, and their counts since the last check.

package main

import (
	"log"
	"sync"
)

type violation string

// These are recorded when they happen.
const (
	notLinearizable  violation = "not-linearizable"
	revisionWentBack violation = "revision-went-back"
	watchGap         violation = "watch-gap"
	watchOrder       violation = "watch-order"
	twoLeaders       violation = "two-leaders"
	twoMutexOwners   violation = "two-mutex-owners"
	sessionLost      violation = "session-lost"
	registrationLost violation = "registration-lost"
)

// These are states, which count only if they outlast the patience of a check.
const (
	cannotWrite   violation = "cannot-write"
	cacheStale    violation = "cache-stale"
	cacheDiffers  violation = "cache-differs"
	notRegistered violation = "not-registered"
	noLeader      violation = "no-leader"
	falseLeader   violation = "false-leader"
	mutexStuck    violation = "mutex-stuck"
)

var (
	mu         sync.Mutex // guards the mutable variables of all files
	violations = map[violation]int{}
)

func locked(f func()) {
	mu.Lock()
	defer mu.Unlock()
	f()
}

// record counts and logs a violation. The caller holds mu.
func record(kind violation, detail ...any) {
	violations[kind]++
	log.Println("violation:", kind, detail)
}
