package store

import (
	"encoding/binary"
	"os"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// markSuffix is that of a file which tells the next start that its namesake is damaged.
const markSuffix = ".damaged"

var markMagic = checkfile.Magic{'T', 'A', 'R', 'L', 'O', 'S', 'S', '1'}

func parseMark(src []byte) (_ hlc.Stamp, ok bool) {
	if len(src) != 8 {
		return 0, false
	}
	return hlc.Stamp(binary.BigEndian.Uint64(src)), true
}

// leaveMark makes an empty mark, unless there is one.
func (s *Store) leaveMark(f *file) error {
	mark, err := os.OpenFile(numbered(s.cfg.Dir, f.number, markSuffix), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return mark.Close()
}

// firstStamp is what newest was when a loss of the file was first admitted, in any run. A later one
// bounds its rows as well, but would open the gaps again that a DELETE has closed since.
func (s *Store) firstStamp(f *file, newest hlc.Stamp) hlc.Stamp {
	path := numbered(s.cfg.Dir, f.number, markSuffix)
	if kept, err := checkfile.Read(path, markMagic); err == nil {
		if stamp, ok := parseMark(kept); ok {
			return stamp
		}
	}
	if err := checkfile.Write(path, markMagic, binary.BigEndian.AppendUint64(nil, uint64(newest))); err != nil {
		s.cfg.Log.Warn("damage can't be noted: after a restart the alarm may name ranges again that were deleted", "err", err)
	}
	return newest
}

// recallMarks has the files examined that a former run has found damaged.
func (s *Store) recallMarks() {
	for _, f := range s.files {
		_, err := os.Stat(numbered(s.cfg.Dir, f.number, markSuffix))
		info, gone := os.Stat(f.path)
		f.damaged.Store(err == nil || provesDamage(gone) || gone == nil && info.Size() < f.size)
	}
}
