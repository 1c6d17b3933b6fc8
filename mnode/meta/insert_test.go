package meta

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

func TestImportOfInsertPrivilege(t *testing.T) {
	read, insert, write := Grant{Read: true}, Grant{Insert: true}, Grant{Write: true}
	for _, c := range []struct {
		level            level.Level
		revoked, offered Grant
		imported         bool
	}{
		{level.Second, read, insert, true},
		{level.First, read, insert, false},
		{level.Second, write, insert, false},
		{level.Second, insert, write, false},
		{level.Second, insert, Grant{Replicate: true}, false},
	} {
		v := &View{Level: c.level, Users: []User{{Name: "u"}}, GrantTombstones: []GrantTombstone{{User: "u", Grant: c.revoked}}}
		if u, imported := v.MissingUser(User{Name: "u", Grants: []Grant{c.offered}}); imported != c.imported {
			t.Errorf("%+v: got %+v", c, u.Grants)
		}
	}
}
