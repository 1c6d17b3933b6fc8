// Package fuzz makes a fuzz test useful without -fuzz, where the go command runs only its seeds.
// It adds a fixed number of mutations of them. Equal seeds have equal mutations, so a failure can be
// repeated with the name of its subtest, such as -run 'FuzzDeliver/seed#109$'.
package fuzz

import (
	"encoding/binary"
	"flag"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

const (
	defaultMutations = 2000
	maxBytes         = 4 << 20 // ends the mutations of large seeds early
)

var factor = flag.Int("mutations", 1, "run this many times the usual number of mutations of each fuzz test")

// F is a testing.F that mutates its seeds.
type F struct {
	*testing.F
	// Mutations is the number of inputs to add; -short runs the first tenth of them. Lower it if
	// they take more than about a second.
	Mutations int

	seeds [][]any
}

// WithMutations must be the first call of every fuzz test. test/lint checks that.
func WithMutations(f *testing.F) *F { return &F{F: f, Mutations: defaultMutations} }

// Add is like testing.F.Add.
func (f *F) Add(args ...any) {
	f.F.Add(args...)
	f.seeds = append(f.seeds, args)
}

// Fuzz is like testing.F.Fuzz. It logs each input that fails.
func (f *F) Fuzz(target any) {
	if len(f.seeds) == 0 {
		f.Fatal("the fuzz test has no seed")
	}
	if flag.Lookup("test.fuzz").Value.String() != "" { // the go command mutates, guided by coverage
		f.F.Fuzz(target)
		return
	}
	f.addMutations()
	run := reflect.ValueOf(target)
	f.F.Fuzz(reflect.MakeFunc(run.Type(), func(args []reflect.Value) []reflect.Value {
		t := args[0].Interface().(*testing.T)
		returned := false
		defer func() {
			if t.Failed() || !returned {
				for _, arg := range args[1:] {
					t.Logf("input: %#v", arg)
				}
			}
		}()
		run.Call(args)
		returned = true
		return nil
	}).Interface())
}

// addMutations adds inputs that differ from a seed by one to three changes.
func (f *F) addMutations() {
	count, bytes := f.Mutations**factor, maxBytes**factor
	if testing.Short() {
		count, bytes = count/10, bytes/10
	}
	r := rand.New(rand.NewPCG(1, 1))
	for ; count > 0 && bytes > 0; count-- {
		input, other := slices.Clone(pick(r, f.seeds)), pick(r, f.seeds)
		for range 1 + r.IntN(3) {
			i := pickArgument(r, input)
			input[i] = mutate(r, input[i], other[i])
		}
		for i, arg := range input {
			bytes -= length(arg)
			if v, ok := arg.([]byte); ok {
				input[i] = slices.Clip(slices.Clone(v)) // a target may overwrite its input
			}
		}
		f.F.Add(input...)
	}
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

// pickArgument returns an index into input. It prefers long arguments to flags and numbers.
func pickArgument(r *rand.Rand, input []any) int {
	i, j := r.IntN(len(input)), r.IntN(len(input))
	if length(input[j]) > length(input[i]) {
		return j
	}
	return i
}

// length returns the length of a text or of bytes, and zero for other arguments.
func length(arg any) int {
	switch v := arg.(type) {
	case string:
		return len(v)
	case []byte:
		return len(v)
	}
	return 0
}

// mutate returns a changed copy of an argument. other is the same argument of some seed.
func mutate(r *rand.Rand, arg, other any) any {
	switch v := arg.(type) {
	case []byte:
		return mutateBytes(r, slices.Clone(v), other.([]byte))
	case string:
		return string(mutateBytes(r, []byte(v), []byte(other.(string))))
	case bool:
		return !v
	}
	return reflect.ValueOf(number(r)).Convert(reflect.TypeOf(arg)).Interface()
}

// number prefers small numbers and the limits of the integer types.
func number(r *rand.Rand) uint64 {
	if r.IntN(2) == 0 {
		return r.Uint64N(32)
	}
	return 1<<pick(r, []int{7, 8, 15, 16, 31, 32, 63, 64}) - r.Uint64N(3)
}

// mutateBytes changes b. Most changes keep the later fields of a binary format intact.
func mutateBytes(r *rand.Rand, b, other []byte) []byte {
	if len(b) == 0 {
		return binary.AppendUvarint(b, number(r))
	}
	at := r.IntN(len(b))
	end := min(len(b), at+1+r.IntN(8))
	switch r.IntN(10) {
	case 0, 1:
		b[at] ^= 1 << r.IntN(8)
	case 2, 3:
		b[at] = byte(number(r))
	case 4:
		b[at] += pick(r, []byte{1, 0xff})
	case 5:
		copy(b[at:end], binary.LittleEndian.AppendUint64(nil, number(r)))
	case 6:
		return slices.Replace(b, at, at+1, binary.AppendUvarint(nil, number(r))...)
	case 7:
		return slices.Delete(b, at, end)
	case 8:
		chunk := other[r.IntN(len(other)+1):]
		return slices.Insert(b, at, chunk[:min(len(chunk), 1+r.IntN(16))]...)
	case 9:
		return b[:at]
	}
	return b
}
