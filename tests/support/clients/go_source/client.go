// Connections to etcd, and requests with a timeout.

package main

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
)

const timeout = 5 * time.Second

var bg = context.Background()

// connect uses etcd's own TLS helper, which rereads the client certificate for each connection, but not the CA.
func connect() *etcd.Client {
	file := func(name string) string { return filepath.Join(*dir, name) }
	files := transport.TLSInfo{
		TrustedCAFile: file("ca.pem"),
		CertFile:      file("client.pem"),
		KeyFile:       file("client-key.pem"),
	}
	tls, err := files.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	config := etcd.Config{
		Endpoints:            strings.Split(*endpoints, ","),
		TLS:                  tls,
		Username:             *user,
		DialTimeout:          30 * time.Second,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 10 * time.Second,
	}
	if *user != "" {
		password, err := os.ReadFile(file("password"))
		if err != nil {
			log.Fatal(err)
		}
		config.Password = strings.TrimSpace(string(password))
	}
	c, err := etcd.New(config)
	if err != nil {
		log.Fatal(err)
	}
	return c
}

func within[T any](f func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(bg, timeout)
	defer cancel()
	return f(ctx)
}

func do(c *etcd.Client, op etcd.Op) (etcd.OpResponse, error) {
	return within(func(ctx context.Context) (etcd.OpResponse, error) { return c.Do(ctx, op) })
}

// list reads all of the application's keys at a revision, or at the current one if it is 0.
func list(c *etcd.Client, rev int64) (*etcd.GetResponse, error) {
	r, err := do(c, etcd.OpGet(*prefix, etcd.WithPrefix(), etcd.WithRev(rev)))
	return r.Get(), err
}

func grant(c *etcd.Client, seconds int64) (*etcd.LeaseGrantResponse, error) {
	return within(func(ctx context.Context) (*etcd.LeaseGrantResponse, error) { return c.Grant(ctx, seconds) })
}

// revoke ignores errors, because the lease then expires.
func revoke(c *etcd.Client, id etcd.LeaseID) {
	within(func(ctx context.Context) (*etcd.LeaseRevokeResponse, error) { return c.Revoke(ctx, id) })
}
