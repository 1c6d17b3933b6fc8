package meta

import (
	"testing"
)

func TestImportOfInsertPrivilege(t *testing.T) {
	read, insert, write := Grant{Read: true}, Grant{Insert: true}, Grant{Write: true}
	for _, c := range []struct {
		revoked, offered Grant
		imported         bool
	}{
		{read, insert, true},
		{write, insert, false},
		{insert, write, false},
		{insert, Grant{Replicate: true}, false},
	} {
		v := &View{Users: []User{{Name: "u"}}, GrantTombstones: []GrantTombstone{{User: "u", Grant: c.revoked}}}
		if u, imported := v.MissingUser(User{Name: "u", Grants: []Grant{c.offered}}); imported != c.imported {
			t.Errorf("%+v: got %+v", c, u.Grants)
		}
	}
}
