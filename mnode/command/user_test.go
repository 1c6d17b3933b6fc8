package command

import (
	"strings"
	"testing"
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
