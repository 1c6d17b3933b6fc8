package command

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestOnlySuperUserCreatesAlarmDatabase(t *testing.T) {
	for owner, allowed := range map[string]bool{"guest": false, "": false, "missing": false, "anna": true, meta.Root: true} {
		_, run := newCluster()
		run(CreateUser{Name: "guest", Hash: testHash, Account: Account{CreateDB: new(true)}})
		run(CreateUser{Name: "anna", Hash: testHash, Account: Account{Super: new(true)}})
		if r := run(onFirstDnode(meta.AlarmDatabase, owner)); (r.Err == nil) != allowed {
			t.Errorf("owner %q: got %v, want allowed = %v", owner, r.Err, allowed)
		}
	}
}

// Each case starts at level 5, where guest has created the databases alarm_log and own.
func TestAlarmDatabaseLosesItsOwner(t *testing.T) {
	const log = meta.AlarmDatabase
	upgrade, grace := SetLevel{Level: level.Sixth}, meta.Grace{Dropped: 5, Until: 6}
	grants := []meta.Grant{meta.OwnerGrant(log), meta.OwnerGrant("own")}
	for name, c := range map[string]struct {
		steps []Command
		user  string
		want  []string // the databases on which the user has a grant
	}{
		"before the upgrade": {nil, "guest", []string{log, "own"}},
		"upgrade":            {[]Command{upgrade}, "guest", []string{"own"}},
		"reader": {
			[]Command{CreateUser{Name: "shift", Hash: testHash}, GrantRights{"shift", meta.Grant{Database: log, Read: true}}, upgrade},
			"shift", []string{log},
		},
		"granted again": {[]Command{upgrade, GrantRights{"guest", grants[0]}, upgrade}, "guest", []string{log, "own"}},
		"undrop":        {[]Command{DropDatabase{log, grace}, upgrade, UndropDatabase{log, 5, log}}, "guest", []string{"own"}},
		"undrop a copy": {[]Command{DropDatabase{log, grace}, upgrade, UndropDatabase{log, 5, "old"}}, "guest", []string{"own"}},
		"undrop another database as it": {
			[]Command{upgrade, DropDatabase{Name: log}, DropDatabase{"own", grace}, UndropDatabase{"own", 5, log}},
			"guest", nil,
		},
		"backup": {[]Command{upgrade, RestoreUser{User: CreateUser{Name: "saved", Hash: testHash}, Grants: grants}}, "saved", []string{"own"}},
		"pipe":   {[]Command{upgrade, AdoptUser{meta.User{Name: "far", Hash: testHash, Grants: grants}}}, "far", []string{"own"}},
	} {
		t.Run(name, func(t *testing.T) {
			v, run := newCluster()
			v.Level = level.Fifth
			run(CreateUser{Name: "guest", Hash: testHash})
			for _, database := range []string{log, "own"} {
				run(onFirstDnode(database, "guest"))
				mutableDatabase(v, database).Ready = true
			}
			for _, step := range c.steps {
				if r := run(step); r.Err != nil {
					t.Fatalf("%+v: %v", step, r.Err)
				}
			}

			var got []string
			u, _ := v.User(c.user)
			for _, g := range u.Grants {
				got = append(got, g.Database)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got grants on %v, want %v", got, c.want)
			}
		})
	}
}
