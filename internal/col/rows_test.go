package col

import (
	"strconv"
	"testing"
)

func TestValuesOfATypeThatIsNotStored(t *testing.T) {
	v := Values{Column: Column{Type: TypeDecimal}}
	v.AppendNulls(3)
	if v.Len() != 3 || !v.Value(2).IsNull() {
		t.Errorf("got %d values, the last %v; want 3 NULLs", v.Len(), v.Value(2))
	}
}

func TestBitmap(t *testing.T) {
	var b Bitmap
	if b.Get(0) || b.Get(1000) {
		t.Error("the empty set has members")
	}
	b.Set(130)
	b.Set(0)
	for i := range 300 {
		if b.Get(i) != (i == 0 || i == 130) {
			t.Errorf("%d is in the set: %t", i, b.Get(i))
		}
	}
}

func TestTypes(t *testing.T) {
	for i := range 30 {
		if typ := Type(i); typ.Valid() == (typ.String() == "type "+strconv.Itoa(i)) {
			t.Errorf("type %d: valid %t, named %s", i, typ.Valid(), typ)
		}
	}
}
