// The service registration: a key that exists for as long as the application renews its lease.

package main

import (
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

var service etcd.LeaseID

func serviceKey() string { return *prefix + "service" }

func announce(c *etcd.Client) {
	for ; ; time.Sleep(time.Second) {
		lease, err := grant(c, leaseSeconds)
		if err != nil {
			continue
		}
		if _, err := do(c, etcd.OpPut(serviceKey(), "up", etcd.WithLease(lease.ID))); err != nil {
			continue
		}
		locked(func() { service = lease.ID })
		if renewals, err := c.KeepAlive(bg, lease.ID); err == nil {
			for range renewals {
			}
		}
		locked(func() { record(registrationLost) })
	}
}
