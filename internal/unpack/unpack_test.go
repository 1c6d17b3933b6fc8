package unpack

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// sample returns an encoding with one value of each kind.
func sample() []byte {
	b := []byte{7, 3}
	b = binary.LittleEndian.AppendUint32(b, 1<<31)
	b = binary.LittleEndian.AppendUint64(b, 1<<63)
	b = binary.AppendUvarint(binary.AppendUvarint(b, 127), 1<<40)
	return append(b, 3, 'a', 'b', 'c', 2, 'x', 'y')
}

func readSample(r *Reader) (ok bool) {
	ok = r.Byte() == 7 && r.Flags(2) == 3 && r.Uint32() == 1<<31 && r.Uint64() == 1<<63 && r.Uvarint() == 127 && r.Uvarint() == 1<<40
	ok = ok && string(r.Bytes(r.Uvarint())) == "abc" && r.Count(2, 1) == 2
	var xy [2]byte
	r.Fill(xy[:])
	return ok && xy == [2]byte{'x', 'y'}
}

// Input that is truncated at any offset causes an error.
func TestTruncatedInputFails(t *testing.T) {
	all := sample()
	r := From(all)
	if !readSample(&r) || r.End() != nil {
		t.Fatalf("complete input: %v", r.Err())
	}
	for n := range len(all) {
		r := From(all[:n])
		if readSample(&r) || r.Err() == nil || len(r.Rest()) > 0 {
			t.Errorf("%d of %d bytes: %v, %d left", n, len(all), r.Err(), len(r.Rest()))
		}
	}
	r = From(append(all, 0))
	if !readSample(&r) || r.End() == nil {
		t.Error("a trailing byte was accepted")
	}
}

// The first error is kept, and all later reads return zero values.
func TestFirstErrorIsSticky(t *testing.T) {
	first := errors.New("first")
	r := From([]byte{1, 2, 3})
	r.Fail(nil)
	r.Fail(first)
	r.Fail(errors.New("second"))
	if r.Byte() != 0 || r.Uvarint() != 0 || r.Uint32() != 0 || r.Uint64() != 0 || r.Bytes(1) != nil || r.Count(9, 1) != 0 || r.Flags(1) != 0 || !errors.Is(r.End(), first) {
		t.Errorf("%v", r.Err())
	}
}

func TestInvalidInputFails(t *testing.T) {
	for name, read := range map[string]func(*Reader){
		"unknown flag":                func(r *Reader) { r.Flags(2) },
		"count above the limit":       func(r *Reader) { r.Count(3, 1) },
		"count larger than the input": func(r *Reader) { r.Count(9, 2) },
		"huge length":                 func(r *Reader) { r.Bytes(1 << 63) },
	} {
		r := From([]byte{4, 0, 0, 0, 0})
		if read(&r); r.Err() == nil {
			t.Errorf("%s: got no error", name)
		}
	}
}

// FuzzReader checks that Bytes returns the input at the current offset, and that Count never
// returns more items than the remaining input can hold.
func FuzzReader(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(sample(), []byte{0, 1, 2, 3, 4, 4, 5, 6})
	f.Fuzz(func(t *testing.T, b, calls []byte) {
		r, at := From(b), 0
		for _, c := range calls {
			before := len(r.Rest())
			switch c % 7 {
			case 0:
				r.Byte()
			case 1:
				r.Flags(int(c % 9))
			case 2:
				r.Uint32()
			case 3:
				r.Uint64()
			case 4:
				r.Uvarint()
			case 5:
				if got := r.Bytes(uint64(c)); !bytes.Equal(got, b[at:at+len(got)]) {
					t.Fatalf("%q at %d", got, at)
				}
			case 6:
				if n := r.Count(uint64(c), 2); 2*n > len(r.Rest()) {
					t.Fatalf("%d items in %d bytes", n, len(r.Rest()))
				}
			}
			if at += before - len(r.Rest()); r.Err() != nil {
				return
			}
		}
	})
}

// Callers classify errors by ErrCorrupt, so only a Checked reader may report it.
func TestOnlyCheckedReportsErrCorrupt(t *testing.T) {
	for name, read := range map[string]func(*Reader){
		"short number":   func(r *Reader) { r.BigUint64() },
		"short string":   func(r *Reader) { r.Prefixed() },
		"long list":      func(r *Reader) { r.ListLen(1) },
		"trailing bytes": func(r *Reader) { r.Byte() },
	} {
		for want, r := range map[bool]Reader{false: From([]byte{2, 0}), true: Checked([]byte{2, 0})} {
			read(&r)
			if err := r.End(); err == nil || errors.Is(err, ErrCorrupt) != want {
				t.Errorf("%s: got %v, want an error that is ErrCorrupt: %t", name, err, want)
			}
		}
	}
}
