package meta

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// TestViewCheck breaks one invariant at a time, in a View whose IDs are all at their limits.
func TestViewCheck(t *testing.T) {
	const valid = "NextDnode:3 NextGroup:4 LastDefinition:2 Dnodes:[{ID:1} {ID:2}] Users:[{Name:a Grants:[{} {Database:d}]} {Name:b}] " +
		"Groups:[{ID:1 State:2 NextReplica:3 Members:[{Replica:1 Dnode:1} {Replica:2 Witness:true}]} {ID:2 Database:d} {ID:3 Database:e}] " +
		"Databases:[{Name:d Groups:[2 2]} {Name:e Groups:[3]}] Definitions:[{Number:1 Database:d} {Number:2 Database:d First:1}] " +
		"Trash:[{Name:e Groups:[3] Definitions:[{}]}] Pipes:[{Name:p Sink:{URLs:[x]}} {Name:q Sink:{URLs:[x]}}]"
	for _, change := range []string{"", "Databases:[{Split:{Phase:1 Groups:[2 2 2 2]}} {}]", "Databases:[{Split:{Phase:3 Groups:[2]}} {}]"} {
		expect.Equal(t, parse[View](t, valid, change).Check(), nil, change)
	}
	for _, change := range []string{ // each changes the elements of a list in place
		"Dnodes:[{} {ID:1}]", "Dnodes:[{ID:0}]", "NextDnode:2",
		"Users:[{} {Name:a}]", `Users:[{Grants:[{} {Database:""}]}]`,
		"Pipes:[{} {Name:p}]", "Pipes:[{Sink:{URLs:[]}}]",
		"Groups:[{ID:2} {} {}]", "Groups:[{ID:0} {} {}]", "Groups:[{State:3} {} {}]", "NextGroup:3",
		"Groups:[{NextReplica:2} {} {}]", "Groups:[{Members:[{Replica:0}]} {} {}]", "Groups:[{Members:[{Witness:true}]} {} {}]",
		"Definitions:[{} {Number:1}]", "Definitions:[{Database:x}]", "Definitions:[{First:-1}]", "Definitions:[{First:2}]", "LastDefinition:1",
		"Trash:[{Definitions:[{First:-1}]}]", "Trash:[{Definitions:[{First:1}]}]",
		"Databases:[{} {Name:d Groups:[2]}]", "Databases:[{} {Groups:[]}]", "Databases:[{} {Groups:[2]}]", "Databases:[{} {Groups:[9]}]",
		"Databases:[{Split:{Phase:4 Groups:[2]}}]", "Databases:[{Split:{Phase:1}}]", "Databases:[{Split:{Groups:[2]}}]", "Databases:[{Split:{Phase:2 Groups:[2 2 2]}}]",
	} {
		expect.Equal(t, parse[View](t, valid, change).Check() != nil, true, change)
	}
}

func TestOptionLimits(t *testing.T) {
	others := func(n int) string { return "Others:[" + strings.TrimSpace(strings.Repeat("{} ", n)) + "]" }
	long := strings.Repeat("x", maxOptionBytes)
	for valid, invalid := range map[string]string{
		"Replica:1": "Replica:0", "Replica:4": "Replica:5", "Vgroups:1": "Vgroups:0", "Vgroups:1024": "Vgroups:1025",
		"KeepMinutes:1": "KeepMinutes:0", "KeepMinutes:525600000": "KeepMinutes:525600001", "Precision:us": "Precision:s", "Precision:ns": `Precision:""`,
		others(maxOthers):               others(maxOthers + 1),
		"Others:[{Name:" + long + "}]":  "Others:[{Name:x" + long + "}]",
		"Others:[{Value:" + long + "}]": "Others:[{Value:x" + long + "}]",
	} {
		const base = "Replica:2 Vgroups:2 KeepMinutes:2 Precision:ms"
		expect.Equal(t, parse[Options](t, base, valid).Check(), nil)
		expect.Equal(t, parse[Options](t, base, invalid).Check() != nil, true, invalid)
	}
	for name, valid := range map[string]bool{long[:64]: true, long[:65]: false, "": false, "a.b": false} {
		expect.Equal(t, CheckDatabaseName(name) == nil, valid, name)
	}
}

// A backup omits a QUORUM that its REPLICA no longer allows.
func TestOptionsText(t *testing.T) {
	o := parse[Options](t, `Replica:2 Vgroups:1 KeepMinutes:2880 DurationMinutes:120 Precision:ms Others:[{Name:comment Value:x} {Name:quorum Value:"2"}]`)
	expect.Equal(t, o.String(), "REPLICA 2 VGROUPS 1 KEEP 2d DURATION 2h PRECISION 'ms' COMMENT 'x' QUORUM 2")
	expect.Equal(t, strings.HasSuffix(OptionsText(*o), " COMMENT 'x' QUORUM 2"), true, OptionsText(*o))
	o.Replica = 1
	expect.Equal(t, strings.HasSuffix(OptionsText(*o), " COMMENT 'x'"), true, OptionsText(*o))
}

func TestRetentionBytes(t *testing.T) {
	for kib, want := range map[string][2]uint64{"0": {8 << 30, 100}, "1": {1 << 10, 1 << 10}, "-1": {1<<63 - 1, 1<<63 - 1}} {
		o := Options{Others: []Option{{Name: "comment"}, {OptionRetention, kib}}}
		expect.Equal(t, [2]uint64{o.RetentionBytes(0), o.RetentionBytes(1000)}, want, kib)
	}
}
