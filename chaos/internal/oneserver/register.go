package oneserver

import (
	"fmt"
	"math"
	"strconv"

	"github.com/anishathalye/porcupine"
)

// access finds one value in a register, and leaves another or the same. Every write says what it replaced, so
// there is little to search, and one that comes late fits only if nobody has written since.
type access struct {
	found, left string
	by          string
}

func registerModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, _ any) (bool, any) {
			a, _ := input.(access)
			return state == a.found, a.left
		},
	}
}

// The times of what has no end, and of the reading of the nodes after it.
const (
	someTime = math.MaxInt64 - 2
	atTheEnd = math.MaxInt64 - 1
)

// linearizable: the reads and writes of each register have one order, which agrees with the clients' clock.
func (j judge) linearizable() (found []string) {
	for i := range registers {
		key := strconv.Itoa(i)
		if ops := j.accesses(key); !porcupine.CheckOperations(registerModel(), ops) {
			found = append(found, fmt.Sprintf("register %s: %s", key, misfit(ops)))
		}
	}
	return found
}

func (j judge) accesses(key string) (ops []porcupine.Operation) {
	for _, t := range j.Transactions {
		if t.Found == nil || t.Found.Key != key {
			continue
		}
		a, ended := access{found: t.Found.Value, left: t.Found.Value, by: t.String()}, int64(t.Ended)
		left, sawUnsent := j.unsent[t.Found.Value]
		switch {
		case j.counts(t):
			a.left = t.Token
			if !j.promised(t) {
				ended = someTime
			}
		case t.writes(), !t.Committed():
			continue
		case sawUnsent && t.Began < left.At: // it shares the allowance of the write that it saw
			continue
		}
		ops = append(ops, porcupine.Operation{Input: a, Call: int64(t.Began), Return: ended})
	}
	for _, e := range j.ends {
		value := e.Tables[register][key]
		ops = append(ops, porcupine.Operation{Input: access{value, value, "the last read of " + e.nodes}, Call: atTheEnd, Return: atTheEnd})
	}
	return ops
}

// misfit describes where the longest order of a history that has none comes to its end.
func misfit(ops []porcupine.Operation) string {
	_, info := porcupine.CheckOperationsVerbose(registerModel(), ops, 0)
	var longest []int
	for _, partition := range info.PartialLinearizations() {
		for _, order := range partition {
			if len(order) > len(longest) {
				longest = order
			}
		}
	}
	fits, value := map[int]bool{}, ""
	for _, i := range longest {
		a, _ := ops[i].Input.(access)
		fits[i], value = true, a.left
	}
	next := -1
	for i, op := range ops {
		if !fits[i] && (next < 0 || op.Return < ops[next].Return) {
			next = i
		}
	}
	a, _ := ops[next].Input.(access)
	return fmt.Sprintf("%s found %q, when it was %q", a.by, a.found, value)
}
