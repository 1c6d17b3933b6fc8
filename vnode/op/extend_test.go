package op

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

func TestExtendStablesFormat(t *testing.T) {
	const want = "070225" + "0908" + "01" + "017300" + "00" + "01016b0a1000"
	tables := []Extension{{Name: "s", Tags: []col.Column{{Name: "k", Type: col.TypeNChar, Length: 16}}}}
	encoded := Append(nil, Dated{Date{HLCTime: 7, Wide: true}, ExtendStables{tables, Numbered{9, 8}}})
	if got := hex.EncodeToString(encoded); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	d := unpack.Checked(encoded)
	if again := Append(nil, Decode(&d, KindDated)); d.End() != nil || !reflect.DeepEqual(again, encoded) {
		t.Errorf("decoded as %x, %v", again, d.End())
	}
}
