package alloc

import (
	"context"
	"errors"
	"testing"
)

// budget is the number of free bytes.
type budget int64

var errRefused = errors.New("refused")

func (b *budget) Return(bytes int64) { *b += budget(bytes) }

func (b *budget) Take(_ context.Context, bytes int64) error {
	if bytes > int64(*b) {
		return errRefused
	}
	*b -= budget(bytes)
	return nil
}

func try(f func()) (err error) {
	defer Recover(&err)
	f()
	return nil
}

func TestSliceIsChargedUntilRefusal(t *testing.T) {
	const total = 1 << 20
	free := budget(total)
	a := From(t.Context(), &free)
	var s []int64
	err := try(func() {
		for i := range int64(total) {
			s = Append(a, s, i)
		}
	})
	if !errors.Is(err, errRefused) || len(s) != total/16 || s[100] != 100 || a.Used() != total/2 {
		t.Errorf("got %v with %d values in %d bytes", err, len(s), a.Used())
	}
	if a.Release(); free != total {
		t.Errorf("%d of %d bytes are free after Release", free, total)
	}
}

func TestRefusalPrecedesAllocation(t *testing.T) {
	a := From(t.Context(), new(budget))
	if err := try(func() { Make[[1 << 20]byte](a, 1<<30) }); !errors.Is(err, errRefused) {
		t.Errorf("a petabyte: got %v", err)
	}
	if err := try(func() { Grow(a, []byte{0}, maxLen) }); !errors.Is(err, ErrTooLong) {
		t.Errorf("2^31 elements: got %v", err)
	}
}

func TestRecoverPassesOtherPanicsOn(t *testing.T) {
	defer func() {
		if p := recover(); p != "bug" {
			t.Errorf("got the panic %v", p)
		}
	}()
	try(func() { panic("bug") })
}
