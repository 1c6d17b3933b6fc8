package command

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// hashOf returns a well-formed hash that differs for each capital letter.
func hashOf(letter string) string { return strings.Replace(testHash, "$AAAA", "$AAA"+letter, 1) }

// A thief's ALTER USER was authorized before the operator's, and follows it in the log.
func TestOwnPasswordChangeNeedsCurrentPassword(t *testing.T) {
	v, run := newCluster()
	run(CreateUser{Name: "u", Hash: hashOf("A")})
	if r := run(AlterUser{Name: "u", Hash: hashOf("B"), Replaces: hashOf("A")}); r.Err != nil {
		t.Fatal(r.Err)
	}

	run(AlterUser{Name: "u", Hash: hashOf("C")})
	r := run(AlterUser{Name: "u", Hash: hashOf("D"), Replaces: hashOf("B")})
	if u, _ := v.User("u"); r.Err == nil || u.Hash != hashOf("C") {
		t.Errorf("got %v and the hash %s, want a refusal and the operator's hash", r.Err, u.Hash)
	}
}

func TestFastHashBelongsToOnePassword(t *testing.T) {
	v, run := newCluster()
	fast := meta.FastHash(hashOf("A"), "generated")
	convert := AddFastHashes{[]CheckedPassword{{"dropped", hashOf("A"), fast}, {"u", hashOf("A"), fast}}}
	run(CreateUser{Name: "u", Hash: hashOf("A")})
	before, _ := v.User("u")
	run(convert)
	if after, _ := v.User("u"); !after.MatchesFastHash("generated") || !after.Retains(before) || v.Prohibitions != 0 {
		t.Fatalf("the conversion has failed, or ends logins: %+v", after)
	}

	for _, step := range []struct {
		command Command
		want    string
	}{
		{AlterUser{Name: "u", Account: Account{Sysinfo: new(false)}}, fast},
		{AlterUser{Name: "u", Hash: hashOf("B")}, ""},
		{convert, ""}, // it was delayed
		{AlterUser{Name: "u", Hash: hashOf("A"), FastHash: fast}, fast},
		{AlterUser{Name: "u", Hash: hashOf("B"), FastHash: "malformed"}, fast},
	} {
		run(step.command)
		if u, _ := v.User("u"); u.FastHash != step.want {
			t.Errorf("after %+v: got %q, want %q", step.command, u.FastHash, step.want)
		}
	}
}

// The source of a pipe may reach level 6 before its sink.
func TestImportedFastHashNeedsLevel(t *testing.T) {
	offered := meta.User{Name: "far", Hash: testHash, FastHash: meta.FastHash(testHash, "generated"), Enabled: true}
	for l, want := range map[level.Level]string{level.Fifth: "", level.Sixth: offered.FastHash} {
		v, run := newCluster()
		v.Level = l
		missing, _ := v.MissingUser(offered)
		adopt := AdoptUser{missing}
		run(adopt)
		if u, exists := v.User("far"); !exists || u.FastHash != want || !l.Has(RequiredLevel(adopt)) {
			t.Errorf("level %d: got %+v from a command of level %d", l, u, RequiredLevel(adopt))
		}
	}
}
