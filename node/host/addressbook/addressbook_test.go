package addressbook

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// fakeNetwork has one name and one listening address.
type fakeNetwork struct {
	dns     string // "up", "failing" or "silent"
	address string // of peer:6030
}

type fakeConn struct {
	net.Conn
	remote net.Addr
}

func (c fakeConn) RemoteAddr() net.Addr { return c.remote }

func (f *fakeNetwork) lookup(ctx context.Context, name string) ([]string, error) {
	switch f.dns {
	case "up":
		return nil, nil
	case "silent":
		<-ctx.Done()
	}
	return nil, &net.DNSError{Name: name}
}

func (f *fakeNetwork) connect(ctx context.Context, _, address string) (net.Conn, error) {
	if address == "peer:6030" {
		if _, err := f.lookup(ctx, "peer"); err != nil {
			return nil, err
		}
	} else if address != f.address {
		return nil, syscall.ECONNREFUSED
	}
	remote, err := net.ResolveTCPAddr("tcp", f.address)
	return fakeConn{remote: remote}, errors.Join(err, ctx.Err())
}

// Each step is a restart of the host, followed by one dial.
func TestAddressBookSurvivesRestartWithoutDNS(t *testing.T) {
	dir := t.TempDir()
	for i, step := range []struct {
		network  fakeNetwork
		connects bool
	}{
		{fakeNetwork{"failing", "10.0.0.1:6030"}, false},
		{fakeNetwork{"up", "10.0.0.1:6030"}, true},
		{fakeNetwork{"failing", "10.0.0.1:6030"}, true},
		{fakeNetwork{"silent", "10.0.0.1:6030"}, true},
		{fakeNetwork{"failing", "10.0.0.2:6030"}, false},
		{fakeNetwork{"up", "10.0.0.2:6030"}, true},
		{fakeNetwork{"failing", "10.0.0.2:6030"}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			book := Open(dir, slog.New(slog.DiscardHandler))
			book.lookup, book.connect = step.network.lookup, step.network.connect
			go book.Run(ctx)
			_, err := book.Dial(ctx, "peer:6030")
			var dns *net.DNSError
			if step.connects && err != nil || !step.connects && !errors.As(err, &dns) {
				t.Errorf("step %d, %+v: got error %v", i, step, err)
			}
			synctest.Wait()
		})
	}
}

// FuzzOpenAddressBook checks that the address book is usable with any file content.
func FuzzOpenAddressBook(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"peer:6030":"10.0.0.1:6030"}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, content []byte) {
		dir := t.TempDir()
		if err := checkfile.Write(filepath.Join(dir, "addresses"), addressesMagic, content); err != nil {
			t.Fatal(err)
		}
		Open(dir, slog.New(slog.DiscardHandler)).remember("peer:6030", "10.0.0.2:6030")
	})
}
