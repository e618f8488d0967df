// A long-lived etcd application that checks itself. It runs three key-value clients, an informer-style cache, two
// instances that compete for an election and a mutex, and a service registration. Like a real application, it reads
// its CA file and its password once, and keeps its connections and leases.
//
// It reads one command per line from standard input, and answers each with one line of JSON:
//
//	check PATIENCE [KIND...]  report the period since the last check, without waiting for these violations to clear
//	resign                    make the leader step down and campaign again with the same session
//	plant FAULT               cause a violation, to prove that a checker can fail
//
// At the end of its input, it releases its leases and exits.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"log"
	"os"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

var (
	endpoints = flag.String("endpoints", "", "client URLs, separated by commas")
	dir       = flag.String("dir", "", "a copy of the directory that client.add wrote")
	user      = flag.String("user", "", "log in as this user, with the password in -dir")
	prefix    = flag.String("prefix", "/shop/", "the application's keys")
)

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	c := connect()
	for id := range 3 {
		go work(id, connect())
	}
	for id := range sessions {
		go compete(id, connect())
	}
	go inform(c)
	go announce(c)

	output := json.NewEncoder(os.Stdout)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if err := output.Encode(execute(c, strings.Fields(input.Text()))); err != nil {
			log.Fatal(err)
		}
	}
	releaseLeases(c)
}

func execute(c *etcd.Client, words []string) (answer any) {
	log.Println("command:", words)
	switch words[0] {
	case "check":
		patience, err := time.ParseDuration(words[1])
		if err != nil {
			log.Fatal(err)
		}
		return check(c, patience, words[2:])
	case "resign":
		resign <- true
	case "plant":
		plant(c, words[1])
	default:
		log.Fatal("unknown command: ", words[0])
	}
	return nil
}

func releaseLeases(c *etcd.Client) {
	mu.Lock() // stops the rest of the application
	for _, s := range sessions {
		if s != nil {
			revoke(c, s.Lease())
		}
	}
	revoke(c, service)
}
