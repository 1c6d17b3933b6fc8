package checkfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

var testMagic = Magic{'t', 'e', 's', 't', 'f', 'i', 'l', '1'}

func TestWriteThenRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if _, err := Read(path, testMagic); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("missing file: got %v, want fs.ErrNotExist", err)
	}
	for _, want := range []string{"one", "", "a longer third"} {
		if err := Write(path, testMagic, []byte(want)); err != nil {
			t.Fatal(err)
		}
		got, err := Read(path, testMagic)
		if err != nil || string(got) != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
}

func TestReadNext(t *testing.T) {
	var buf bytes.Buffer
	first := Encode(testMagic, []byte("one"))
	r := bytes.NewReader(append(first, Encode(testMagic, nil)...))
	for _, want := range []string{"one", ""} {
		if got, err := ReadNext(r, testMagic, &buf); err != nil || string(got) != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
	for n := range first {
		if _, err := ReadNext(bytes.NewReader(first[:n]), testMagic, &buf); !errors.Is(err, ErrCorrupt) {
			t.Errorf("first %d bytes: got %v, want ErrCorrupt", n, err)
		}
	}
	if _, err := ReadNext(iotest.ErrReader(fs.ErrClosed), testMagic, &buf); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("got %v, want the error of the reader", err)
	}
}

// A crash before the rename leaves the temporary file; the old content stays.
func TestPartialTempFileIsIgnored(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := Write(path, testMagic, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path+".new", Encode(testMagic, []byte("new"))[:5], 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(path, testMagic); err != nil || string(got) != "old" {
		t.Fatalf("got %q, %v, want the old content", got, err)
	}
	if err := Write(path, testMagic, []byte("newer")); err != nil {
		t.Fatal(err)
	}
	if got, _ := Read(path, testMagic); string(got) != "newer" {
		t.Fatalf("got %q after the next write, want newer", got)
	}
}

func TestEveryFlippedBitIsFound(t *testing.T) {
	good := Encode(testMagic, []byte("some content"))
	for i := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[i/8] ^= 1 << (i % 8)
		if _, err := Decode(testMagic, bad); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("bit %d flipped: got %v, want ErrCorrupt", i, err)
		}
	}
}

// FuzzDecode checks that Encode reproduces any input that Decode accepts, byte for byte.
func FuzzDecode(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add(Encode(testMagic, nil))
	f.Add(Encode(testMagic, []byte("content")))
	f.Fuzz(func(t *testing.T, b []byte) {
		content, err := Decode(testMagic, b)
		if err != nil {
			return
		}
		r := bytes.NewReader(append(bytes.Clone(b), 7))
		if first, err := ReadNext(r, testMagic, new(bytes.Buffer)); err != nil || !bytes.Equal(first, content) || r.Len() != 1 {
			t.Fatalf("ReadNext returned %x and left %d bytes of %x plus one byte: %v", first, r.Len(), b, err)
		}
		if !bytes.Equal(Encode(testMagic, content), b) {
			t.Fatalf("decoded %x does not encode to %x", content, b)
		}
	})
}
