package store

import (
	"os"
	"testing"
)

// storeWithFiles returns a store on disk with n files. Each has one block for each of pageBlocks+1 series.
func storeWithFiles(t *testing.T, disk *Disk, n int) *recordStore {
	s := &recordStore{t: t}
	s.open(t.TempDir())
	s.cfg.Disk = disk
	w := s.newWriter(fileInfo{})
	for ts := range int64(n) {
		for series := range Series(pageBlocks + 1) {
			s.must(w.add(&Block{Series: series + 1, First: ts, Last: ts, Rows: 1, Size: 1, Data: []byte{1}}))
		}
		s.must(w.finishFile())
	}
	s.files = w.done
	return s
}

// countBlocks returns the number of blocks of the first series.
func countBlocks(s *recordStore) (n int, err error) {
	v := s.View(nil, AllTime)
	defer v.Close()
	r := v.Reader()
	defer r.Close()
	for r.Begin(1, AllTime); ; n++ {
		if b, err := r.Next(); b == nil {
			return n, err
		}
	}
}

func TestPageListsOfAllStoresShareOneLimit(t *testing.T) {
	const files, fitting = 5, 3
	disk := NewDisk(nil)
	disk.LimitIndexCache(fitting * listBytes(make([]page, 2)))
	stores := []*recordStore{storeWithFiles(t, disk, files), storeWithFiles(t, disk, files)}
	for range 2 {
		for _, s := range stores {
			if n, err := countBlocks(s); n != files || err != nil {
				t.Errorf("got %d blocks, %v; want %d", n, err, files)
			}
			if got := len(disk.pageLists.lists); got != fitting {
				t.Errorf("%d lists are cached, want %d", got, fitting)
			}
		}
	}
}

func TestPageListStaysCachedAsLongAsItsFile(t *testing.T) {
	disk := NewDisk(nil)
	s := storeWithFiles(t, disk, 2)
	for range 2 {
		_, err := countBlocks(s)
		s.must(err)
		s.must(os.Truncate(s.files[0].path, s.files[0].size-trailerBytes)) // its list can no longer be read
	}
	s.release(s.files[:1])
	s.files = s.files[1:]
	if got := len(disk.pageLists.lists); got != 1 {
		t.Errorf("%d lists are cached for one file", got)
	}
	s.Close()
	if got := disk.pageLists.bytes; got != 0 {
		t.Errorf("%d bytes are cached for a closed store", got)
	}
}

func TestScanOfFilesKeepsNoPageLists(t *testing.T) {
	s := storeWithFiles(t, NewDisk(nil), 2)
	r := newReader(nil, s.files)
	defer r.Close()
	for i := range r.files {
		s.must(r.files[i].eachBlock(0, func(int, *Block) error { return nil }))
		if r.files[i].pageList != nil || s.cfg.Disk.pageLists.bytes > 0 {
			t.Errorf("the page list of file %d is still in memory", i)
		}
	}
}

func TestDecodedPagesGetTheRoomThatListsLeave(t *testing.T) {
	const files = 4
	disk := NewDisk(nil)
	c, probe := &disk.pageLists, storeWithFiles(t, disk, 1)
	_, err := countBlocks(probe)
	probe.must(err)
	oneList, onePage := c.bytes, c.entryBytes
	probe.Close()
	disk.LimitIndexCache(files*oneList + 2*onePage)
	read := func(s *recordStore, wantLists, wantPages int) {
		t.Helper()
		if n, err := countBlocks(s); n != len(s.files) || err != nil {
			t.Fatalf("got %d blocks, %v; want %d", n, err, len(s.files))
		}
		pages := 0
		for _, x := range c.lists {
			if x.pages[0].Load() != nil {
				pages++
			}
		}
		if len(c.lists) != wantLists || pages != wantPages || c.entryBytes != int64(pages)*onePage || !c.hasRoomLocked(0) {
			t.Errorf("%d lists and %d pages take %d and %d of %d bytes; want %d lists and %d pages",
				len(c.lists), pages, c.bytes, c.entryBytes, c.maxBytes, wantLists, wantPages)
		}
	}
	first, second := storeWithFiles(t, disk, files), storeWithFiles(t, disk, 1)
	read(first, files, 2)
	read(first, files, 2)
	read(second, files+1, 1)
	first.Close()
	second.Close()
	if c.bytes != 0 || c.entryBytes != 0 {
		t.Errorf("%d and %d bytes are cached for closed stores", c.bytes, c.entryBytes)
	}
}

func TestSeriesShareADecodedPage(t *testing.T) {
	s := storeWithFiles(t, NewDisk(nil), 1)
	_, err := countBlocks(s)
	s.must(err)
	s.must(os.Truncate(s.files[0].path, 0)) // no page can be read again

	v := s.View(nil, AllTime)
	defer v.Close()
	r := v.Reader()
	defer r.Close()
	r.Begin(pageBlocks, AllTime)
	if b, err := r.Next(); b == nil || b.Series != pageBlocks {
		t.Errorf("got %v, %v for the last series of a cached page", b, err)
	}
}
