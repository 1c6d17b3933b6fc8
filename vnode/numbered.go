package vnode

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Numbered marks a statement that all groups of a database carry out, each once,
// however often and however late it comes. Numbers are given out for the whole
// cluster and never again; zero is none. (The ids of statements are known for half a
// minute: a group may be away for days.)
type Numbered struct {
	Number uint64
	// Floor says that every number below it has ended in all groups: it is never
	// carried out from here on, and need not be remembered.
	Floor uint64
}

// executed is a numbered statement that the log holds, and what came of it.
type executed struct {
	Numbered
	place objectID // in the log
	outcome
}

const executedVersion = 1

// append appends the record of one: docs/format/vnode.md.
func (d *executed) append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, executedVersion), d.Floor)
	dst = binary.AppendUvarint(dst, uint64(d.place))
	return appendBool(append(dst, byte(d.fault)), d.result.Existed)
}

func parseExecuted(number uint64, src []byte) (executed, error) {
	d := newDecoder(src)
	d.stop(checkVersion("record of a numbered statement", d.byte(), executedVersion))
	x := executed{Numbered: Numbered{Number: number, Floor: d.uvarint()}, place: objectID(d.uvarint())}
	x.fault, x.result.Existed = fault(d.byte()), d.byte() != 0
	return x, d.end()
}

func loadExecuted(records store.Records) (list []executed, err error) {
	err = walkObjects(records, []byte{keyExecuted}, func(number objectID, value []byte) error {
		d, err := parseExecuted(uint64(number), value)
		if err != nil {
			return fmt.Errorf("read numbered statement: %w", err)
		}
		list = append(list, d)
		return nil
	})
	return list, err
}

// executedBefore returns the outcome of a numbered statement that was applied earlier in the log, or has ended.
func (a *applier) executedBefore(n Numbered) (_ outcome, done bool) {
	for _, d := range a.state.executed {
		switch {
		case n.Number == 0:
		case d.Number == n.Number:
			return d.outcome, true
		case d.Floor > n.Number:
			return outcome{result: Result{Existed: true}}, true
		}
	}
	return outcome{}, false
}

// once runs a numbered statement unless it was executed before.
func (a *applier) once(n Numbered, run func() outcome) outcome {
	if n.Number == 0 {
		return run()
	}
	out, done := a.executedBefore(n)
	if !done {
		a.number = n.Number
		a.followDate()
		out = run()
		a.addExecuted(executed{n, a.pos, out})
	}
	return out
}

// addExecuted notes what was executed, and forgets those below its floor.
func (a *applier) addExecuted(d executed) {
	a.state.executed = slices.DeleteFunc(a.state.executed, func(x executed) bool {
		gone := x.Number == d.Number || x.Number < d.Floor
		if gone {
			a.state.store.Delete(objectKey(keyExecuted, objectID(x.Number)))
		}
		return gone
	})
	a.state.executed = append(a.state.executed, d)
	a.state.store.Set(objectKey(keyExecuted, objectID(d.Number)), d.append(nil))
}
