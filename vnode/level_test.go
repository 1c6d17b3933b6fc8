package vnode

import (
	"errors"
	"testing"
)

// Hosts of two versions read the same log while a cluster is upgraded, and copies of each
// other's state; and who goes back reads what the newer version has left. What level 0 does
// not know gets a level (internal/level), and is written once mnode.View.Level has it.
func TestWhatLevelZeroReads(t *testing.T) {
	for kind := opNote + 1; kind < hasID; kind++ {
		if kind == opTrash || kind == opUndrop || kind == opPurge {
			continue // level.Trash
		}
		if kind == opAlter || kind == opDelete || kind == opSetKeep {
			continue // level.Files
		}
		if kind == opDated || kind == opUniteStable {
			continue // level.Piped
		}
		if d := (decoder{}); d.op(kind) != nil || !errors.Is(d.err, ErrNewer) {
			t.Errorf("programs of level 0 stop at a statement of kind %d", kind)
		}
	}
	for what, version := range map[string]struct{ now, level0 byte }{
		"entry": {entryVersion, 3}, "block": {blockVersion, 1},
		"table": {objectVersion, 1}, "dropped table": {tombstoneVersion, 1}, "executed definition": {executedVersion, 1},
	} {
		if version.now != version.level0 {
			t.Errorf("%s: this program writes version %d, those of level 0 read %d", what, version.now, version.level0)
		}
	}
}
