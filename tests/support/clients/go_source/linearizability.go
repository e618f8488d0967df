// The model of a register, against which Porcupine checks the history. Every value is unique, and a compare-and-swap
// that fails returns the current value.

package main

import (
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

type call struct{ kind, key, old, value string }

type result struct {
	value            string
	swapped, unknown bool
}

var register = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range all {
			key := op.Input.(call).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		in, out := input.(call), output.(result)
		switch {
		case in.kind == "get":
			return out.value == state, state
		case in.kind == "put":
			return true, in.value
		case out.swapped || out.unknown:
			return in.old == state, in.value
		}
		return in.old != state && out.value == state, state
	},
}

// checkHistory checks all operations of this epoch, and starts a new one after a violation.
func checkHistory() {
	var all []porcupine.Operation
	locked(func() { all = slices.AppendSeq(slices.Clone(history), maps.Values(inFlight)) })
	verdict := porcupine.CheckOperationsTimeout(register, withoutUnobserved(all), time.Minute)
	if verdict != porcupine.Ok {
		locked(func() {
			record(notLinearizable, verdict)
			epoch, history = time.Now().UnixNano(), nil
			clear(inFlight)
		})
	}
}

// withoutUnobserved shortens the search. A write with an unknown outcome may take effect at any later time. If no
// client has seen its value, it can be ordered last, and is omitted. Otherwise, it must have succeeded.
func withoutUnobserved(all []porcupine.Operation) []porcupine.Operation {
	seen := map[string]bool{}
	for _, op := range all {
		in, out := op.Input.(call), op.Output.(result)
		if out.swapped {
			seen[in.old] = true
		} else {
			seen[out.value] = true
		}
	}
	return slices.DeleteFunc(all, func(op porcupine.Operation) bool {
		in := op.Input.(call)
		return op.Output.(result).unknown && (in.kind == "get" || !seen[in.value])
	})
}
