package meta

import "testing"

func TestMaskerHidesTheDatabaseOfADottedTable(t *testing.T) {
	v := View{DroppedNames: []string{"plant"}}
	got := v.Masker("other").Text("plant.`opc.ua` on plant.example.com")
	if want := "***.`opc.ua` on plant.example.com"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
