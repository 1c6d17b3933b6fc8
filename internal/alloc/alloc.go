// Package alloc allocates memory that is charged to a budget first.
//
// Code whose memory depends on a client's statement uses Make, New, Grow, Append, Put and String in
// place of make, new, append, map assignment and string conversion. The sizes follow from the types,
// so there is no estimate to keep up to date. The memory comes from the Go heap, and the garbage
// collector frees it as usual: Free and Release only end the charge.
//
// If the budget refuses, the allocation panics, and Recover turns that panic into an error. An error
// result would have to be checked after each appended value. The vectorized engines of CockroachDB and
// InfluxDB make the same choice.
//
// A nil *Allocator charges nothing and never fails.
package alloc

import (
	"context"
	"errors"
	"math"
	"slices"
	"unsafe"
)

// A Budget pays for the memory of Allocators. It must be safe for concurrent use.
type Budget interface {
	// Take charges bytes. It may block until ctx ends. After an error, nothing is charged.
	Take(ctx context.Context, bytes int64) error
	// Return undoes Take.
	Return(bytes int64)
}

// An Allocator charges the memory of one owner, such as an operator of a query. It is not safe for
// concurrent use.
type Allocator struct {
	ctx    context.Context //nolint:containedctx // it bounds the wait of each allocation
	budget Budget
	used   int64
	taken  int64 // from budget; at least used
}

// From returns an Allocator that charges budget. The caller must call Release.
func From(ctx context.Context, budget Budget) *Allocator { return &Allocator{ctx: ctx, budget: budget} }

// Fork returns another Allocator with the same budget, which the caller must release separately.
// Any goroutine may call it.
func (a *Allocator) Fork(ctx context.Context) *Allocator {
	if a == nil {
		return nil
	}
	return From(ctx, a.budget)
}

// spareBytes is how much an Allocator takes in advance, so that small objects rarely involve the budget.
const spareBytes = 2 << 10

// Charge charges memory that other code, such as a library, is about to allocate.
func (a *Allocator) Charge(bytes int64) {
	if a == nil {
		return
	}
	if missing := a.used + bytes - a.taken; missing > 0 {
		if err := a.budget.Take(a.ctx, missing+spareBytes); err != nil {
			panic(refusal{err})
		}
		a.taken += missing + spareBytes
	}
	a.used += bytes
}

// Free ends the charge for bytes that are no longer referenced.
func (a *Allocator) Free(bytes int64) {
	if a == nil {
		return
	}
	a.used -= min(bytes, a.used)
	if excess := a.taken - a.used - spareBytes; excess > spareBytes {
		a.budget.Return(excess)
		a.taken -= excess
	}
}

// Release ends all charges. a may be used again.
func (a *Allocator) Release() {
	if a == nil {
		return
	}
	a.budget.Return(a.taken)
	a.used, a.taken = 0, 0
}

// Used returns the bytes that are charged.
func (a *Allocator) Used() int64 {
	if a == nil {
		return 0
	}
	return a.used
}

// refusal is the panic of a failed allocation.
type refusal struct{ err error }

// Recover, when deferred, stores the error of a failed allocation in *err. Other panics continue.
func Recover(err *error) {
	switch p := recover().(type) {
	case nil:
	case refusal:
		*err = p.err
	default:
		panic(p)
	}
}

// maxLen bounds the length of a slice, because row numbers and text offsets have 32 bits.
const maxLen = math.MaxInt32

// ErrTooLong is the error for a slice of more than 2^31-1 elements.
var ErrTooLong = errors.New("a buffer would have more than 2^31 elements")

// Size returns the bytes of n values of type T, without the memory that they point to.
func Size[T any](n int) int64 {
	var v T
	return int64(n) * int64(unsafe.Sizeof(v))
}

// New returns a pointer to a copy of v.
func New[T any](a *Allocator, v T) *T {
	a.Charge(Size[T](1))
	return &v
}

// Make returns a slice of n zero values.
func Make[T any](a *Allocator, n int) []T {
	a.Charge(Size[T](n))
	return make([]T, n)
}

// Drop frees a slice that came from a.
func Drop[T any](a *Allocator, s []T) { a.Free(Size[T](cap(s))) }

// Grow returns s with room for n more elements. s must be nil or come from a.
func Grow[T any](a *Allocator, s []T, n int) []T {
	if n > cap(s)-len(s) {
		return reallocate(a, s, n)
	}
	return s
}

// maxDoubledBytes is the size up to which a slice grows by doubling. A larger one grows by a quarter.
const maxDoubledBytes = 4 << 20

// reallocate copies s to a larger array. Both arrays are charged during the copy.
func reallocate[T any](a *Allocator, s []T, n int) []T {
	if a == nil {
		return slices.Grow(s, n)
	}
	if n > maxLen-len(s) {
		panic(refusal{ErrTooLong})
	}
	step := cap(s)
	if Size[T](step) > maxDoubledBytes {
		step /= 4
	}
	capacity := max(len(s)+n, cap(s)+min(step, maxLen-cap(s)))
	a.Charge(Size[T](capacity))
	grown := make([]T, capacity)
	copy(grown, s)
	Drop(a, s)
	return grown[:len(s)]
}

// Append appends v to s, which must be nil or come from a.
func Append[T any](a *Allocator, s []T, v T) []T {
	if len(s) == cap(s) {
		s = reallocate(a, s, 1)
	}
	return append(s, v)
}

// Extend appends n elements with arbitrary values to *s, and returns them.
func Extend[T any](a *Allocator, s *[]T, n int) []T {
	at := len(*s)
	*s = Grow(a, *s, n)[:at+n]
	return (*s)[at:]
}

// String returns a copy of b.
func String(a *Allocator, b []byte) string {
	a.Charge(int64(len(b)))
	return string(b)
}

// EntrySize returns the most bytes that an entry of a map[K]V takes, without the memory that it points to.
func EntrySize[K comparable, V any]() int64 {
	type slot struct {
		_ K
		_ V
	}
	// A slot has one control byte. A table doubles when it is 7/8 full, so at least 7/16 of it are used.
	return (Size[slot](1) + 1) * 16 / 7
}

// Put sets m[key] to value. It does not charge the memory that they point to.
func Put[K comparable, V any](a *Allocator, m map[K]V, key K, value V) {
	bytes := EntrySize[K, V]()
	a.Charge(bytes)
	before := len(m)
	m[key] = value
	if len(m) == before {
		a.Free(bytes)
	}
}
