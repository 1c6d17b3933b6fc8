package mnode

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// viewWithUser returns a cluster with the databases plant and ship and the user joe.
func viewWithUser(t *testing.T) *View {
	t.Helper()
	v := &View{}
	for i, c := range []Command{
		everyCommand()[0],
		onFirstDnode("plant", ""),
		onFirstDnode("ship", ""),
		CreateUser{Name: "joe", Hash: testHash},
	} {
		v.Index++
		if r := c.apply(v, t0); r.Err != nil {
			t.Fatal(i, r.Err)
		}
	}
	return v
}

// Each case lists the privileges after its commands: r, w and s for read, write and see. They are
// given for plant, the super table plant.pumps, its child table plant.p1, and ship.
func TestGrantsAndRevokes(t *testing.T) {
	read, write := Grant{Read: true}, Grant{Write: true}
	all := Grant{Read: true, Write: true}
	on := func(g Grant, database, table, of string) Grant {
		g.Database, g.Table, g.Of = database, table, of
		return g
	}
	grant := func(g Grant) Command { return GrantRights{User: "joe", Grant: g} }
	revoke := func(g Grant) Command { return RevokeRights{User: "joe", Grant: g} }
	for _, c := range []struct {
		name     string
		commands []Command
		want     string // plant, plant.pumps, plant.p1, ship
		refused  uint16 // error code of the last command
	}{
		{"nothing", nil, "- - - -", 0},
		{"a database", []Command{grant(on(read, "plant", "", ""))}, "rs rs rs -", 0},
		{"everything", []Command{grant(all)}, "rws rws rws rws", 0},
		{"a super table and its child tables", []Command{grant(on(write, "plant", "pumps", ""))}, "s ws ws -", 0},
		{"one child", []Command{grant(on(read, "plant", "p1", "pumps"))}, "s - rs -", 0},
		{"grants accumulate", []Command{grant(on(read, "plant", "", "")), grant(on(write, "plant", "", ""))}, "rws rws rws -", 0},
		{"partial revoke", []Command{grant(on(all, "plant", "", "")), revoke(on(write, "plant", "", ""))}, "rs rs rs -", 0},
		{"revoke removes narrower grants", []Command{
			grant(on(read, "plant", "p1", "pumps")), grant(on(read, "plant", "pumps", "")), revoke(on(all, "plant", "", "")),
		}, "- - - -", 0},
		{"revoke on a super table covers its child tables", []Command{grant(on(read, "plant", "p1", "pumps")), revoke(on(read, "plant", "pumps", ""))}, "- - - -", 0},
		{"revoke under a database grant is rejected", []Command{grant(on(read, "plant", "", "")), revoke(on(read, "plant", "p1", "pumps"))}, "rs rs rs -", CodeConflict},
		{"revoke under a super table grant is rejected", []Command{grant(on(read, "plant", "pumps", "")), revoke(on(read, "plant", "p1", "pumps"))}, "s rs rs -", CodeConflict},
		{"no such database", []Command{grant(on(read, "plan", "", ""))}, "- - - -", CodeNoDatabase},
		{"a grant of nothing", []Command{grant(on(Grant{}, "plant", "", ""))}, "- - - -", CodeParameter},
		{"no such user", []Command{GrantRights{User: "jo", Grant: read}}, "- - - -", CodeInvalidUser},
		{"database dropped and recreated", []Command{
			grant(on(all, "plant", "", "")), DropDatabase{Name: "plant"}, onFirstDnode("plant", ""),
		}, "- - - -", 0},
		{"table dropped", []Command{
			grant(on(all, "plant", "pumps", "")), grant(on(read, "plant", "p1", "pumps")), ForgetTables{Database: "plant", Tables: []string{"pumps"}},
		}, "- - - -", 0},
		{"user dropped and recreated", []Command{grant(all), DropUser{Name: "joe"}, CreateUser{Name: "joe", Hash: testHash}}, "- - - -", 0},
		{"database owner", []Command{DropDatabase{Name: "ship"}, onFirstDnode("ship", "joe")}, "- - - rws", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewWithUser(t)
			var last Result
			for _, x := range c.commands {
				v.Index++
				last = x.apply(v, t0)
			}
			if got := last.Error(); c.refused == 0 && got != nil || c.refused != 0 && !errors.Is(got, &Error{Code: c.refused}) {
				t.Errorf("got %v, want code %#x", got, c.refused)
			}
			joe, _ := v.User("joe")
			var got []string
			for _, x := range [][3]string{{"plant"}, {"plant", "pumps"}, {"plant", "p1", "pumps"}, {"ship"}} {
				may := ""
				for _, p := range []struct {
					letter string
					may    bool
				}{{"r", joe.MayRead(x[0], x[1], x[2])}, {"w", joe.MayWrite(x[0], x[1], x[2])}, {"s", joe.MaySee(x[0], x[1], x[2])}} {
					if p.may {
						may += p.letter
					}
				}
				if may == "" {
					may = "-"
				}
				got = append(got, may)
			}
			if s := strings.Join(got, " "); s != c.want {
				t.Errorf("joe may %s, want %s", s, c.want)
			}
			if err := v.check(); err != nil {
				t.Error(err)
			}
		})
	}
}

// Grants are sent to every host on every change, so their number must be bounded.
func TestGrantsAreBounded(t *testing.T) {
	v := viewWithUser(t)
	for i := range maxGrants {
		if r := (GrantRights{User: "joe", Grant: Grant{Database: "plant", Table: fmt.Sprintf("t%05d", i), Read: true}}).apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if r := (GrantRights{User: "joe", Grant: Grant{Database: "plant", Table: "more", Read: true}}).apply(v, t0); r.Err == nil {
		t.Error("a grant beyond maxGrants was accepted")
	}
}

// User.Default tracks the default password for any account, even if that password is set again.
func TestDefaultPasswordFlag(t *testing.T) {
	v := viewWithUser(t)
	for _, c := range []struct {
		command Command
		user    string
		want    bool
	}{
		{AlterUser{Name: "root", Hash: testHash}, "root", false},
		{AlterUser{Name: "root", Hash: testHash, Default: true}, "root", true},
		{AlterUser{Name: "joe", Account: Account{Enable: new(bool)}}, "joe", false},
		{CreateUser{Name: "ann", Hash: testHash, Default: true}, "ann", true},
	} {
		if r := c.command.apply(v, t0); r.Err != nil {
			t.Fatal(r.Err)
		}
		if u, _ := v.User(c.user); u.Default != c.want {
			t.Errorf("after %+v: got Default %v", c.command, u.Default)
		}
	}
}

// A superuser cannot be disabled, dropped or restricted, so the cluster always has one.
func TestRootCannotBeLockedOut(t *testing.T) {
	v := viewWithUser(t)
	for _, c := range []Command{
		AlterUser{Name: "root", Account: Account{Enable: new(bool)}}, DropUser{Name: "root"}, RevokeRights{User: "root", Grant: Grant{Read: true}},
	} {
		if r := c.apply(v, t0); r.Err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}

func TestReplicatePrivilege(t *testing.T) {
	c := newPipeFixture(t, t0)
	want := func(database string, read, write, replicate bool) {
		t.Helper()
		u, _ := c.User("u")
		if u.MayRead(database, "t", "") != read || u.MayWrite(database, "t", "") != write || u.MayReplicate(database) != replicate {
			t.Fatalf("%s: got %+v, want read %v, write %v, replicate %v", database, u.Grants, read, write, replicate)
		}
	}
	c.mustApply(CreateUser{Name: "u", Hash: testHash}, GrantRights{"u", Grant{Database: "a", Read: true, Write: true}})
	want("a", true, true, false)
	c.mustReject(GrantRights{"u", Grant{Database: "b", Table: "t", Replicate: true}}, "on b.t")
	c.mustApply(GrantRights{"u", Grant{Database: "b", Replicate: true}})
	want("b", true, true, true)
	c.mustReject(RevokeRights{"u", Grant{Database: "b", Table: "t", Read: true}}, "would keep the privilege")

	// The creator of a database gets REPLICATE, which must not allow reads after REVOKE READ.
	c.mustApply(onFirstDnode("own", "u"))
	want("own", true, true, true)
	before, _ := c.User("u")
	c.mustApply(RevokeRights{"u", Grant{Database: "own", Read: true}}, RevokeRights{"u", Grant{Database: "b", Replicate: true}})
	c.mustApply(AdoptUser{before}) // a pipe must not restore revoked privileges
	want("own", false, true, false)
	want("b", false, false, false)
}
