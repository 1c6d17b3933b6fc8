package backup

import (
	"encoding/binary"
	"math"
	"reflect"
	"testing"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// During an upgrade, hosts of two versions exchange statements, rows and responses, so messages
// in the golden files must remain readable.
func TestWireFormatCompatibility(t *testing.T) {
	sent := RestoreRequest{Database: "d", Overwrite: true, Frame: format.Frame{Kind: format.KindTables, Payload: []byte{0, 0, 3, 0}}.Append(nil)}
	if r, _, err := decodeRestoreRequest(golden.CheckFormat(t, "restored.golden", sent.encode())); err != nil || !r.Overwrite {
		t.Errorf("restore request decoded as %+v, %v", r, err)
	}
}

// FuzzRelay checks that a chunk request without a base is accepted only if it has two numbers followed by
// whole digests.
func FuzzRelay(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(binary.LittleEndian.AppendUint64(make([]byte, 8), 3))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _, known, err := decodeRelay(b)
		if known.Days == nil && known.Versions == nil && (err == nil) != (len(b) >= 16 && len(b)%16 == 0 && len(b) <= 16+16*format.MaxDigests) {
			t.Errorf("%x: %v", b, err)
		}
	})
}

// FuzzRestored checks that a restore request is rejected or decodes with the options that were sent.
func FuzzRestored(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("frame"), false)
	f.Add(format.Frame{Kind: format.KindTables, Payload: []byte{0, 0, 3, 0}}.Append(nil), true)
	f.Fuzz(func(t *testing.T, frame []byte, overwrite bool) {
		sent := RestoreRequest{Database: "d", Overwrite: overwrite, Frame: frame}
		r, _, err := decodeRestoreRequest(sent.encode())
		if err == nil && (r.Database != "d" || r.Overwrite != overwrite) {
			t.Fatalf("got %+v, want %+v", r, sent)
		}
		_, _, _ = decodeRestoreRequest(frame)
	})
}

const dayMillis = 24 * 3600 * 1000

var (
	testVersions = savedVersions{rotation: 20_000, versions: catalog.DayVersions{
		{To: -dayMillis}, {To: dayMillis, DayVersion: catalog.DayVersion{Index: 9, HLCTime: 1 << 60}},
		{To: math.MaxInt64, DayVersion: catalog.DayVersion{Index: 1, HLCTime: 1 << 59}},
	}}
	testKnown = format.Known{
		Digests: format.DigestSet{{1}: true}, Versions: testVersions.encode(),
		Days: []format.Day{{Number: -1, Rows: 3, Digest: format.Digest{2}}, {Number: 5, Rows: 1 << 40, Digest: format.Digest{1}}},
	}
)

func TestBaseGolden(t *testing.T) {
	known, err := format.DecodeKnown(golden.CheckFormat(t, "base.golden", testKnown.Append(nil)))
	if err != nil || !reflect.DeepEqual(known, testKnown) || !reflect.DeepEqual(decodeVersions(known.Versions), testVersions) {
		t.Errorf("got %+v, %v, want %+v", known, err, testKnown)
	}
}

// FuzzBase checks that no base makes a backup list a day that it also reads.
func FuzzBase(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(testKnown.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		known, _ := format.DecodeKnown(b)
		var keep catalog.Retention
		plan := planDays(known, testVersions.versions, keep)
		for _, d := range plan.unchanged {
			if plan.read.Overlaps(keep.Days(d.Number, d.Number)) {
				t.Errorf("day %d is in %v", d.Number, plan.read)
			}
		}
	})
}
