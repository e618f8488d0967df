// Two instances that compete for an election and a mutex. An instance believes that it owns one from the moment it
// gets it until it releases it or its session ends.

package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	leaseSeconds = 30
	jobDuration  = time.Second
)

// A lock tracks which instances believe that they own it.
type lock struct {
	owners   map[int]bool
	ifShared violation
}

var (
	leadership = lock{map[int]bool{}, twoLeaders}
	jobLock    = lock{map[int]bool{}, twoMutexOwners}
	sessions   [2]*concurrency.Session
	jobs       int
	resign     = make(chan bool)
)

// hold counts an instance as an owner while f runs.
func (l lock) hold(id int, f func()) {
	locked(func() {
		l.owners[id] = true
		if len(l.owners) > 1 {
			record(l.ifShared, "instance", id, "joined")
		}
	})
	f()
	locked(func() { delete(l.owners, id) })
}

func compete(id int, c *etcd.Client) {
	for ; ; time.Sleep(time.Second) {
		lease, err := grant(c, leaseSeconds)
		if err != nil {
			continue
		}
		s, err := concurrency.NewSession(c, concurrency.WithLease(lease.ID), concurrency.WithTTL(leaseSeconds))
		if err != nil {
			continue
		}
		locked(func() { sessions[id] = s })
		ctx, cancel := context.WithCancel(bg)
		var running sync.WaitGroup
		running.Go(func() { lead(ctx, id, s) })
		running.Go(func() { runJobs(ctx, id, s) })
		<-s.Done()
		cancel()
		running.Wait()
		locked(func() { record(sessionLost, "instance", id) })
		revoke(c, lease.ID)
	}
}

// lead campaigns, and leads until it is asked to resign.
func lead(ctx context.Context, id int, s *concurrency.Session) {
	election := concurrency.NewElection(s, *prefix+"leader")
	campaign := func(ctx context.Context) error { return election.Campaign(ctx, fmt.Sprint(id)) }
	for retry(ctx, "campaign", campaign) {
		log.Println("instance", id, "leads")
		leadership.hold(id, func() {
			select {
			case <-ctx.Done():
			case <-resign:
			}
		})
		retry(ctx, "resign", election.Resign)
	}
}

// runJobs takes turns with the other instance.
func runJobs(ctx context.Context, id int, s *concurrency.Session) {
	mutex := concurrency.NewMutex(s, *prefix+"mutex")
	unlock := func(context.Context) error {
		_, err := within(func(ctx context.Context) (any, error) { return nil, mutex.Unlock(ctx) })
		return err
	}
	for retry(ctx, "lock", mutex.Lock) {
		jobLock.hold(id, func() {
			var losesKey bool
			locked(func() { jobs, losesKey = jobs+1, planted["delete-mutex"] })
			if losesKey {
				do(s.Client(), etcd.OpDelete(mutex.Key()))
			}
			select {
			case <-ctx.Done():
			case <-time.After(jobDuration):
			}
		})
		retry(ctx, "unlock", unlock)
	}
}

// retry calls f until it succeeds, and returns whether the session is still alive.
func retry(ctx context.Context, what string, f func(context.Context) error) bool {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		err := f(ctx)
		if err == nil {
			break
		}
		log.Println(what, "failed:", err)
	}
	return ctx.Err() == nil
}
