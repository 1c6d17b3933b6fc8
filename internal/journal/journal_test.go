package journal

import (
	"errors"
	"log/slog"
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/coreos/go-systemd/v22/journal"
)

func TestHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []record
		h := open(slog.LevelInfo, func(message string, p journal.Priority, fields map[string]string) error {
			got = append(got, record{message, p, fields})
			return nil
		})
		log := slog.New(h).With("group", 3).WithGroup("peer")
		log.Debug("nobody wants to know")
		log.Warn("a host is silent", "dnode", 2, "err", errors.New(`read "a b": timeout`))
		slog.New(h).Info("ready")
		h.Close()
		want := []record{
			{`a host is silent group=3 peer.dnode=2 peer.err="read 'a b': timeout"`, journal.PriWarning,
				map[string]string{"GROUP": "3", "PEER_DNODE": "2", "PEER_ERR": `read "a b": timeout`}},
			{"ready", journal.PriInfo, map[string]string{}},
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	})
}

// A stalled journal does not block logging, and a warning reports the dropped records afterwards.
func TestHandlerDropsWhenQueueIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang, messages := make(chan struct{}), map[string]int{}
		h := open(slog.LevelInfo, func(message string, _ journal.Priority, _ map[string]string) error {
			<-hang
			messages[message]++
			return nil
		})
		for range 2 * maxQueued {
			slog.New(h).Info("again")
		}
		h.Close() // times out after a second
		close(hang)
		synctest.Wait()
		if n := messages["again"]; n < maxQueued || n > maxQueued+1 || len(messages) != 2 {
			t.Errorf("got %v, want %d records and one warning about dropped records", messages, maxQueued)
		}
	})
}
