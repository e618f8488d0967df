// Faults that the tests plant to prove that each checker can fail.

package main

import (
	"fmt"
	"log"

	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

var planted = map[string]bool{}

// fires returns true once after a fault was planted. The caller holds mu.
func fires(fault string) bool {
	defer delete(planted, fault)
	return planted[fault]
}

func plant(c *etcd.Client, fault string) {
	var leaderLease, serviceLease etcd.LeaseID
	locked(func() {
		serviceLease = service
		for id := range leadership.owners {
			leaderLease = sessions[id].Lease()
		}
	})
	must := func(op etcd.Op) {
		if _, err := do(c, op); err != nil {
			log.Fatal(err)
		}
	}
	switch fault {
	case "delete-leader":
		must(etcd.OpDelete(fmt.Sprintf("%sleader/%x", *prefix, leaderLease)))
	case "delete-service":
		must(etcd.OpDelete(serviceKey()))
	case "revoke-session":
		revoke(c, leaderLease)
	case "revoke-service":
		revoke(c, serviceLease)
	case "abandoned-locks": // both instances end up waiting behind keys that never expire
		must(etcd.OpPut(*prefix+"mutex/0", ""))
		must(etcd.OpPut(*prefix+"leader/0", ""))
		for range sessions {
			resign <- true
		}
	case "extra-entry":
		locked(func() { cache["extra"] = &mvccpb.KeyValue{} })
	default: // the other files consult planted
		locked(func() { planted[fault] = true })
	}
}
