// Package addressbook keeps a cluster connected while DNS is down, by remembering the IP address of
// each peer. The transport's goroutines update the addresses under Book.mu, and one goroutine saves them.
package addressbook

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
)

// maxAddresses bounds the address book. Further end points are not remembered.
const maxAddresses = 1024

var addressesMagic = checkfile.Magic([]byte("TARADDR1"))

// Book dials other machines and remembers their IP addresses on disk, so
// that a host can reconnect or restart while DNS is down. A stale address is
// harmless, because the handshake authenticates the peer. It is safe for
// concurrent use.
type Book struct {
	path    string
	log     *slog.Logger
	lookup  func(ctx context.Context, name string) ([]string, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)
	changed loop.Waker

	mu   sync.Mutex
	last map[string]string // "name:port" to the "ip:port" of the last connection
}

// Open reads the address book in dataDir. A missing or damaged file
// gives an empty one.
func Open(dataDir string, log *slog.Logger) *Book {
	b := &Book{
		path: filepath.Join(dataDir, "addresses"), log: log, changed: loop.NewWaker(), last: map[string]string{},
		lookup: net.DefaultResolver.LookupHost, connect: new(network.Dialer).DialContext,
	}
	var saved map[string]string
	content, err := checkfile.Read(b.path, addressesMagic)
	if err == nil {
		err = json.Unmarshal(content, &saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("reading saved peer addresses failed", "err", err)
	}
	maps.Copy(b.last, saved)
	return b
}

// Dial connects to endPoint, or to its last address if its name does not resolve.
func (b *Book) Dial(ctx context.Context, endPoint string) (net.Conn, error) {
	b.mu.Lock()
	last := b.last[endPoint]
	b.mu.Unlock()
	if last != "" {
		if lookupErr := b.resolve(ctx, endPoint); lookupErr != nil {
			conn, err := b.connect(ctx, "tcp", last)
			if err != nil {
				// Callers take a refused connection as proof that the peer's
				// process has ended. At a stale address it proves nothing.
				return nil, lookupErr
			}
			return conn, nil
		}
	}
	conn, err := b.connect(ctx, "tcp", endPoint)
	if err == nil {
		b.remember(endPoint, conn.RemoteAddr().String())
	}
	return conn, err
}

// resolve checks that endPoint's name resolves. It uses at most half of the time
// until ctx's deadline, so that a silent name server leaves time to connect.
func (b *Book) resolve(ctx context.Context, endPoint string) error {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	name, _, err := net.SplitHostPort(endPoint)
	if err == nil {
		_, err = b.lookup(ctx, name)
	}
	return err
}

func (b *Book) remember(endPoint, address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	last, known := b.last[endPoint]
	if address != endPoint && address != last && (known || len(b.last) < maxAddresses) {
		b.last[endPoint] = address
		b.changed.Wake()
	}
}

// Run saves the addresses after each change until ctx ends. Saving is separate
// from Dial so that a slow disk does not delay connections.
func (b *Book) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.changed:
		}
		b.mu.Lock()
		content, err := json.Marshal(b.last)
		b.mu.Unlock()
		if err == nil {
			err = checkfile.Write(b.path, addressesMagic, content)
		}
		if err != nil {
			b.log.Warn("saving peer addresses failed", "err", err)
		}
	}
}
