package store

import (
	"encoding/binary"
	"os"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// This file reads and writes damage markers. The list of lost data is in memory only (damage.go), so a
// marker next to a damaged row file makes the store examine that file again after a restart. A marker
// is empty, or holds an upper bound of the HLC timestamps of the lost rows. It is removed with its row
// file. If a marker is lost, the next read or scrub of the bad bytes finds the damage again.

// markerSuffix is the suffix of a marker file. It records across restarts that the row file with
// the same number is damaged.
const markerSuffix = ".damaged"

var markerMagic = checkfile.Magic{'T', 'A', 'R', 'L', 'O', 'S', 'S', '1'}

// parseMarker decodes the content of a marker file; see firstDamageHLCTime.
func parseMarker(src []byte) (_ hlc.Timestamp, ok bool) {
	if len(src) != 8 {
		return 0, false
	}
	return hlc.Timestamp(binary.BigEndian.Uint64(src)), true
}

// createMarker creates an empty marker file for a row file unless one exists.
func createMarker(dir string, number uint64) error {
	mark, err := os.OpenFile(numberedPath(dir, number, markerSuffix), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return mark.Close()
}

// firstDamageHLCTime returns the bound in the marker of f. If there is none, it saves and returns newest,
// the HLC timestamp of the last statement. The first bound is kept, because a later one would reopen
// damaged ranges that a DELETE has closed since.
func (s *Store) firstDamageHLCTime(f *file, newest hlc.Timestamp) hlc.Timestamp {
	path := numberedPath(s.cfg.Dir, f.number, markerSuffix)
	if kept, err := checkfile.Read(path, markerMagic); err == nil {
		if hlcTime, ok := parseMarker(kept); ok {
			return hlcTime
		}
	}
	if err := checkfile.Write(path, markerMagic, binary.BigEndian.AppendUint64(nil, uint64(newest))); err != nil {
		s.cfg.Log.Warn("writing damage marker failed: after a restart, the alarm may list deleted ranges again", "err", err)
	}
	return newest
}

// loadMarkers flags the files that have a marker file, are missing or are truncated, so that they
// are examined.
func (s *Store) loadMarkers() {
	for _, f := range s.files {
		_, err := os.Stat(numberedPath(s.cfg.Dir, f.number, markerSuffix))
		f.damaged.Store(err == nil || provesDamage(checkSize(f.path, f.size)))
	}
}
