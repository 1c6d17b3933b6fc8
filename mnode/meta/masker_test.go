package meta

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

func TestMaskerHidesTheDatabaseOfADottedTable(t *testing.T) {
	v := View{DroppedNames: []string{"plant"}}
	got := v.Masker("other").Text("plant.`opc.ua` on plant.example.com")
	if want := "***.`opc.ua` on plant.example.com"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Only a name in a marked place is masked, and only if the account may not see that database.
func TestMaskerTexts(t *testing.T) {
	v := parse[View](t, "DroppedNames:[a log own] Users:[{Name:u Grants:[{Database:own}]}] Pipes:[{All:true}]")
	for text, want := range map[string][2]string{ // from Text and PipeText
		"check the log of database log":  {"check the log of database ***", "check the log of database ***"},
		"database own, `a`, database ab": {"database own, `***`, database ab", "database own, `***`, database ab"},
		"the sink lacks a and own":       {"the sink lacks a and own", "the sink lacks *** and own"},
	} {
		expect.Equal(t, [2]string{v.Masker("u").Text(text), v.Masker("u").PipeText(text)}, want)
	}
}
