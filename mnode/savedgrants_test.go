package mnode

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSavedGrants(t *testing.T) {
	grace := func(id int64) Grace { return Grace{Dropped: id, Until: id + 100} }
	grant := func(table, of string) Command {
		return GrantRights{"joe", Grant{Database: "plant", Table: table, Of: of, Read: true, Write: true}}
	}
	revoke := func(database, table string) Command {
		return RevokeRights{"joe", Grant{Database: database, Table: table, Write: true}}
	}
	drop := func(table string, id int64) Command { return ForgetTables{"plant", []string{table}, grace(id)} }
	undrop := func(table string, id int64) Command {
		return ReleaseGrants{Database: "plant", Table: table, Dropped: id}
	}
	dropPlant, undropPlant := DropDatabase{"plant", grace(9)}, UndropDatabase{"plant", 9, "plant"}
	newPlant, undropAsOld := onFirstDnode("plant", ""), UndropDatabase{"plant", 9, "old"}
	all, t1 := grant("", ""), grant("t1", "")
	for _, c := range []struct {
		name     string
		commands []Command
		want     string
		saved    int
	}{
		{"database", []Command{all, t1, dropPlant, undropPlant}, "plant.*:rw plant.t1:rw", 0},
		{"new database", []Command{all, dropPlant, newPlant}, "", 1},
		{"database under another name", []Command{all, t1, dropPlant, newPlant, undropAsOld}, "old.*:rw old.t1:rw", 0},
		{"two databases with one id", []Command{all, dropPlant, newPlant, t1, dropPlant, UndropDatabase{"plant", 10, "plant"}}, "plant.t1:rw", 1},
		{"purged database", []Command{all, t1, drop("t1", 1), dropPlant, PurgeDatabase{"plant", 9}}, "", 0},
		{"no grace", []Command{all, DropDatabase{Name: "plant"}}, "", 0},
		{"table", []Command{t1, drop("t1", 1), undrop("t1", 1)}, "plant.t1:rw", 0},
		{"another table of that name", []Command{t1, drop("t1", 1), drop("t1", 2), undrop("t1", 2)}, "", 1},
		{"purged table", []Command{t1, drop("t1", 1), ReleaseGrants{Database: "plant", Table: "t1", Dropped: 1, Purge: true}}, "", 0},
		{"copy", []Command{t1, drop("t1", 1), ReleaseGrants{Database: "plant", Table: "t1", Dropped: 1, As: "t2"}}, "plant.t2:rw", 1},
		{"table stays dropped", []Command{t1, drop("t1", 9), dropPlant, undropPlant}, "", 1},
		{"table in a new database", []Command{t1, drop("t1", 1), dropPlant, newPlant, undrop("t1", 1)}, "", 1},
		{"table in a renamed database", []Command{
			t1, drop("t1", 1), dropPlant, undropAsOld, ReleaseGrants{Database: "old", Table: "t1", Dropped: 1},
		}, "old.t1:rw", 0},
		{"super table", []Command{
			grant("st", ""), grant("p1", "st"), grant("p2", "st"), drop("st", 1),
			ReleaseGrants{Database: "plant", Table: "st", Dropped: 1, Except: []string{"p2"}},
		}, "plant.p1:rw plant.st:rw", 1},
		{"revoked", []Command{t1, dropPlant, revoke("plant", ""), undropAsOld}, "old.t1:r", 0},
		{"revoked everywhere", []Command{t1, drop("t1", 1), revoke("", ""), undrop("t1", 1)}, "plant.t1:r", 0},
		{"part of it revoked", []Command{all, dropPlant, revoke("plant", "t1"), undropPlant}, "plant.*:r", 0},
		{"something else revoked", []Command{t1, dropPlant, revoke("plant", "t2"), revoke("ship", ""), undropPlant}, "plant.t1:rw", 0},
		{"new user", []Command{all, dropPlant, DropUser{"joe"}, CreateUser{Name: "joe", Hash: testHash}, undropPlant}, "", 0},
		{"grace period over", []Command{t1, drop("t1", 1), drop("t2", 200)}, "", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewWithUser(t)
			for i, command := range c.commands {
				before, saved := v, slices.Clone(v.SavedGrants)
				v = v.clone()
				for j := range v.Databases {
					v.Databases[j].Ready = true
				}
				if r := command.apply(v, t0.Add(time.Duration(i)*time.Hour)); r.Err != nil {
					t.Fatalf("%+v: %v", command, r.Err)
				}
				if !slices.Equal(before.SavedGrants, saved) {
					t.Fatalf("%+v changed a published view", command)
				}
			}
			var got []string
			for _, g := range mutableUser(v, "joe").Grants {
				got = append(got, g.String()+map[[2]bool]string{{true, true}: ":rw", {true, false}: ":r"}[[2]bool{g.Read, g.Write}])
			}
			if strings.Join(got, " ") != c.want || len(v.SavedGrants) != c.saved {
				t.Errorf("got %q and %d saved grants, want %q and %d", got, len(v.SavedGrants), c.want, c.saved)
			}
		})
	}
}

func TestSavedGrantsAreBounded(t *testing.T) {
	v := viewWithUser(t)
	for i := range maxGrants {
		v.SavedGrants = append(v.SavedGrants, SavedGrant{User: "joe", Grant: Grant{Table: fmt.Sprint("t", i)}, Grace: Grace{1, 9}})
	}
	GrantRights{"joe", Grant{Database: "plant", Table: "newest", Read: true}}.apply(v, t0)
	ForgetTables{"plant", []string{"newest"}, Grace{2, 9}}.apply(v, t0)
	if n := len(v.SavedGrants); n != maxGrants || v.SavedGrants[n-1].Table != "newest" {
		t.Errorf("got %d saved grants that end with %+v, want %d and the newest", n, v.SavedGrants[n-1], maxGrants)
	}
}
