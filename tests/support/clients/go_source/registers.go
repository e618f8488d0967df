// The key-value clients. Each runs gets, puts and compare-and-swaps on three registers, without retries of its own.

package main

import (
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

const pause = 300 * time.Millisecond // between the operations of each client

var (
	started  = time.Now()
	epoch    = started.UnixNano() // part of the registers' keys, so that a new history starts with empty registers
	history  []porcupine.Operation
	inFlight = map[int]porcupine.Operation{} // by client
	topRev   int64                           // the highest revision in any response

	lastWrite = started
	// Since the last check:
	operations, failures int
	longestGap           time.Duration // between two acknowledged writes
)

func work(id int, c *etcd.Client) {
	known := map[string]string{} // the last value that this client saw in each register
	for n := 0; ; n++ {
		time.Sleep(pause)
		mu.Lock()
		myEpoch, floor := epoch, topRev
		in := call{
			kind:  []string{"get", "put", "cas"}[rand.N(3)],
			key:   fmt.Sprint(*prefix, "reg/", epoch, "/", rand.N(3)),
			value: fmt.Sprint(id, "-", n),
		}
		in.old = known[in.key]
		op := porcupine.Operation{
			ClientId: id,
			Input:    in,
			Call:     int64(time.Since(started)),
			Output:   result{unknown: true},
			Return:   math.MaxInt64,
		}
		inFlight[id] = op
		request := requestFor(in)
		mu.Unlock()

		response, err := do(c, request)

		mu.Lock()
		operations++
		if err != nil {
			failures++
			log.Println("failed:", in.kind, err)
		} else {
			out, rev := resultOf(response)
			op.Output, op.Return = out, int64(time.Since(started))
			known[in.key] = out.value
			if in.kind == "put" || out.swapped {
				known[in.key] = in.value
				acknowledged[rev] = true
				longestGap, lastWrite = max(longestGap, time.Since(lastWrite)), time.Now()
			}
			checkRevision(rev, floor)
		}
		delete(inFlight, id)
		if myEpoch == epoch {
			history = append(history, op)
		}
		mu.Unlock()
	}
}

// requestFor translates a call. The caller holds mu.
func requestFor(in call) etcd.Op {
	if planted["forbidden-key"] {
		in.key = "forbidden" + in.key
	}
	get, put := etcd.OpGet(in.key), etcd.OpPut(in.key, in.value)
	switch in.kind {
	case "get":
		if in.old != "" && fires("stale-read") {
			return etcd.OpGet(in.key, etcd.WithRev(1))
		}
		return get
	case "put":
		return put
	}
	same := etcd.Compare(etcd.Value(in.key), "=", in.old)
	if in.old == "" {
		same = etcd.Compare(etcd.Version(in.key), "=", 0)
	}
	return etcd.OpTxn([]etcd.Cmp{same}, []etcd.Op{put}, []etcd.Op{get})
}

func resultOf(r etcd.OpResponse) (out result, rev int64) {
	var kvs []*mvccpb.KeyValue
	switch {
	case r.Get() != nil:
		rev, kvs = r.Get().Header.Revision, r.Get().Kvs
	case r.Put() != nil:
		rev = r.Put().Header.Revision
	default:
		txn := r.Txn()
		rev, out.swapped, kvs = txn.Header.Revision, txn.Succeeded, txn.Responses[0].GetResponseRange().GetKvs()
	}
	if len(kvs) > 0 {
		out.value = string(kvs[0].Value)
	}
	return out, rev
}

// checkRevision compares the revision of a response with the highest one before its request. The caller holds mu.
func checkRevision(rev, floor int64) {
	if fires("old-revision") {
		rev = floor - 1
	}
	topRev = max(topRev, rev)
	if rev < floor {
		record(revisionWentBack, rev, "after", floor)
		topRev = rev
	}
}
