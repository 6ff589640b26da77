package history

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Outcomes of a write or a claim.
const (
	Accepted = ""        // applied
	Stale    = "stale"   // refused, because the register had seen a newer fence
	Unknown  = "unknown" // in doubt: no reply arrived
	Begun    = "begun"   // about to be sent; if no outcome follows, the process was killed
)

// operation is a write to a register, or a claim, which stores the fence and reads the
// value.
type operation struct {
	write bool
	fence int64
	value int64 // to be written
}

// register is a fenced register. It refuses fences below the highest that it has seen,
// including those of claims. It also refuses a claim with an equal fence.
type register struct {
	fence, value int64
}

// reply is an operation's result.
type reply struct {
	outcome string
	value   int64 // of a claim
}

// model specifies a register with the given initial state. An operation in doubt may take
// effect at any time while it is pending.
func model(first register) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return first },
		Step: func(state, input, output any) (bool, any) {
			r, op, a := state.(register), input.(operation), output.(reply)
			fresh := op.fence > r.fence || op.write && op.fence == r.fence
			next := r
			if fresh {
				next.fence = op.fence
				if op.write {
					next.value = op.value
				}
			}
			switch a.outcome {
			case Unknown:
				return true, next
			case Stale:
				return !fresh, r
			default:
				return fresh && (op.write || a.value == r.value), next
			}
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
	}
}

// window is a segment of a register's history, with its initial state.
type window struct {
	first register
	ops   []porcupine.Operation
}

// windowSize is the number of operations after which a history is split, if possible.
const windowSize = 2000

// windows splits a register's history, because checking takes quadratic time and memory.
// It splits after accepted claims that overlap no other operation. Those reveal the
// state, so the history is linearizable if every window is.
func windows(ops []porcupine.Operation) []window {
	settle(ops)
	var all []window
	w, begin := window{}, 0
	busy := int64(math.MinInt64) // when the last earlier operation returned
	for i, o := range ops {
		in, out := o.Input.(operation), o.Output.(reply)
		alone := busy < o.Call && (i+1 == len(ops) || o.Return < ops[i+1].Call)
		busy = max(busy, o.Return)
		if alone && !in.write && out.outcome == Accepted && i-begin >= windowSize {
			w.ops = ops[begin : i+1]
			all = append(all, w)
			w, begin = window{first: register{in.fence, out.value}}, i+1
		}
	}
	w.ops = ops[begin:]
	return append(all, w)
}

// settle sorts operations by call time, and ends each one in doubt with the first
// accepted operation that has a higher fence. After that it would be refused, which is
// equivalent to taking effect just before.
func settle(ops []porcupine.Operation) {
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for i := range ops {
		o := &ops[i]
		if o.Return != math.MaxInt64 {
			continue
		}
		for _, later := range ops[i+1:] {
			if later.Output.(reply).outcome == Accepted && later.Input.(operation).fence > o.Input.(operation).fence {
				o.Return = later.Return
				break
			}
		}
	}
}

// checkRegisters checks that each register is linearizable, and that its counter, which
// holders increment by a read and a write, lost no increment.
func checkRegisters(events []Event, r *Report) {
	type id struct{ worker, op int }
	ops := map[string][]porcupine.Operation{}
	counts := map[string]*tally{}
	settled := map[id]bool{}
	for _, e := range events {
		if (e.Kind == Write || e.Kind == Read) && e.Outcome != Begun {
			settled[id{e.Worker, e.Op}] = true
		}
	}
	for _, e := range events {
		isOperation := e.Kind == Write || e.Kind == Read
		if !isOperation || (e.Outcome == Begun && settled[id{e.Worker, e.Op}]) {
			continue
		}
		if counts[e.Name] == nil {
			counts[e.Name] = &tally{}
		}
		o := porcupine.Operation{
			ClientId: e.Worker, Call: int64(e.Called), Return: int64(e.At),
			Input:  operation{write: e.Kind == Write, fence: e.Fence, value: e.Value},
			Output: reply{outcome: e.Outcome, value: e.Value},
		}
		if e.Outcome == Unknown || e.Outcome == Begun {
			o.Output, o.Return = reply{outcome: Unknown}, math.MaxInt64
		}
		ops[e.Name] = append(ops[e.Name], o)
		counts[e.Name].add(e, r)
	}
	for name, ops := range ops {
		for _, w := range windows(ops) {
			switch porcupine.CheckOperationsTimeout(model(w.first), w.ops, time.Minute) {
			case porcupine.Illegal:
				r.violated("%s: %d operations are not linearizable", name, len(w.ops))
			case porcupine.Unknown:
				r.violated("%s: inconclusive: checking %d operations took over a minute", name, len(w.ops))
			}
		}
		if c := counts[name]; c.highest < c.accepted || c.highest > c.accepted+c.unknown {
			r.violated("%s: the counter is at %d after %d increments and %d in doubt",
				name, c.highest, c.accepted, c.unknown)
		}
	}
}

// tally counts the increments of a counter.
type tally struct{ accepted, unknown, highest int64 }

func (t *tally) add(e Event, r *Report) {
	switch {
	case e.Outcome == Stale:
		r.Stale++
	case e.Kind == Read && e.Outcome == Accepted:
		t.highest = max(t.highest, e.Value)
	case e.Kind == Read:
	case e.Outcome == Accepted:
		r.Accepted++
		t.accepted++
		t.highest = max(t.highest, e.Value)
	default:
		r.Unknown++
		t.unknown++
	}
}
