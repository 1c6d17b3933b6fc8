package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// operation is one read or write of a register by a client, from the time it was sent to the time
// its outcome was known. A write with an unknown outcome may take effect at any later time, or
// never; it ends at openEnd.
type operation struct {
	client, key    int
	write          bool
	value          int64 // value read, or written (unique in the history); 0 means no row
	sent, returned int64 // nanoseconds since the run began
}

// openEnd is the end time of an operation whose outcome is unknown.
const openEnd = math.MaxInt64

func (o operation) open() bool { return o.returned == openEnd }

// closeOpenWrites simplifies a history with open writes so that the checker can decide it quickly.
// It does not change whether the history is linearizable:
//
//   - An open write whose value was never read is removed, because it can always be ordered last.
//   - An open write whose value was read ends when the first such read did, because it must be
//     ordered before that read.
//
// Both rules rely on every value being written only once.
func closeOpenWrites(history []operation) []operation {
	type keyValue struct {
		key   int
		value int64
	}
	firstRead := map[keyValue]int64{}
	for _, o := range history {
		if o.write {
			continue
		}
		at := keyValue{o.key, o.value}
		if end, read := firstRead[at]; !read || o.returned < end {
			firstRead[at] = o.returned
		}
	}
	settled := make([]operation, 0, len(history))
	for _, o := range history {
		if o.write && o.open() {
			end, read := firstRead[keyValue{o.key, o.value}]
			if !read {
				continue
			}
			// If the read ended before the write began, the checker reports a violation.
			o.returned = max(end, o.sent)
		}
		settled = append(settled, o)
	}
	return settled
}

// register is the model of one key: a read returns the last value written.
var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		o, _ := input.(operation)
		if o.write {
			return true, o.value
		}
		return state == o.value, state
	},
	DescribeOperation: func(input, _ any) string {
		o, _ := input.(operation)
		if o.write {
			return fmt.Sprintf("write %d", o.value)
		}
		return fmt.Sprintf("read %d", o.value)
	},
}

// notLinearizable reports a register whose operations have no valid order.
type notLinearizable struct {
	key  int
	info porcupine.LinearizationInfo
}

func (e *notLinearizable) Error() string {
	return fmt.Sprintf("register %d: %s", e.key, msgNotLinearizable)
}

// splitHistory splits the history of one register, which must have no open writes, into chunks.
// All but the last have more than minLen operations. The history is linearizable if and only if
// every chunk is. A chunk ends with an operation that overlaps no other, so the register has that
// operation's value in every valid order, and the next chunk starts by writing that value.
func splitHistory(history []operation, minLen int) [][]operation {
	slices.SortFunc(history, func(a, b operation) int { return cmp.Compare(a.sent, b.sent) })
	var all [][]operation
	var chunk []operation
	busyUntil := int64(math.MinInt64)
	for i, o := range history {
		chunk = append(chunk, o)
		alone := busyUntil < o.sent && i+1 < len(history) && o.returned < history[i+1].sent
		busyUntil = max(busyUntil, o.returned)
		if alone && len(chunk) > minLen {
			o.write = true
			all, chunk = append(all, chunk), []operation{o}
		}
	}
	return append(all, chunk)
}

// linearizable returns an error unless the history of every register is linearizable. It checks
// about chunkSize operations at a time, because the checker's memory is quadratic in their number.
func linearizable(history []operation, chunkSize int, timeout time.Duration) error {
	byKey := map[int][]operation{}
	for _, o := range closeOpenWrites(history) {
		byKey[o.key] = append(byKey[o.key], o)
	}
	for _, key := range sortedKeys(byKey) {
		for _, chunk := range splitHistory(byKey[key], chunkSize) {
			list := make([]porcupine.Operation, len(chunk))
			for i, o := range chunk {
				list[i] = porcupine.Operation{ClientId: o.client, Input: o, Call: o.sent, Return: o.returned}
			}
			switch result, info := porcupine.CheckOperationsVerbose(register, list, timeout); result {
			case porcupine.Illegal:
				return &notLinearizable{key: key, info: info}
			case porcupine.Unknown:
				return fmt.Errorf("register %d: not decided within %v over %d operations", key, timeout, len(list))
			}
		}
	}
	return nil
}

func sortedKeys[V any](m map[int]V) []int {
	keys := make([]int, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
