package store

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestFewStoresPackAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stores = 20
		var begun atomic.Int64
		disk, resume := NewDisk(nil), make(chan struct{})
		catalog := func(Records) (Catalog, error) {
			begun.Add(1)
			<-resume
			return nil, errors.New("no catalog")
		}
		for range stores {
			s, err := Open(Config{Dir: t.TempDir(), Disk: disk, Catalog: catalog, Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			s.Lock()
			s.Commit(1, 1, 0)
			s.Unlock()
			go s.Flush(t.Context())
		}
		synctest.Wait()
		atOnce := begun.Load()
		close(resume)
		synctest.Wait()
		if atOnce != maxPackingStores || begun.Load() != stores {
			t.Errorf("%d stores packed at once and %d in all, want %d and %d", atOnce, begun.Load(), maxPackingStores, stores)
		}
	})
}
