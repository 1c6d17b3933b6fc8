package meta

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// TestScopeOfAGrant checks access to the database d, its super table s, and the child table t of s.
func TestScopeOfAGrant(t *testing.T) {
	for scope, want := range map[string]string{
		"":                        "d s t other sees-d sees-s",
		"Database:d":              "d s t sees-d sees-s",
		"Database:d Table:s":      "s t sees-d sees-s per-table granted",
		"Database:d Table:t Of:s": "t sees-d per-table granted",
		"Database:d Table:u":      "sees-d per-table",
		"Database:e Table:s":      "",
	} {
		u := User{Grants: []Grant{*parse[Grant](t, scope, "Read:true")}}
		expect.Equal(t, trueOf("d", u.MayRead("d", "", ""), "s", u.MayRead("d", "s", ""), "t", u.MayRead("d", "t", "s"), "other", u.MayRead("x", "", ""),
			"sees-d", u.MaySee("d", "", ""), "sees-s", u.MaySee("d", "s", ""), "per-table", u.HasTableGrants("d"),
			"granted", (&View{Users: []User{u}}).Granted("d", []string{"s"})), want, scope)
	}
	child := Grant{Database: "d", Table: "t", Of: "s"}
	for wider, want := range map[Grant]bool{{}: true, {Database: "d"}: true, {Database: "d", Table: "s"}: true, child: true, {Database: "d", Table: "u"}: false, {Database: "e"}: false} {
		expect.Equal(t, child.Within(wider), want, wider)
	}
}

func TestPrivileges(t *testing.T) {
	for fields, want := range map[string]string{
		"Grants:[{Read:true}]":               "read only-reads",
		"Grants:[{Read:true}] CreateDB:true": "read",
		"ImportUsers:true":                   "",
		"Grants:[{Insert:true}]":             "insert collector",
		"Grants:[{Insert:true Write:true}]":  "write insert",
		"Grants:[{Upload:true}]":             "upload",
		"Grants:[{Replicate:true}]":          "read write insert replicate upload",
		"Super:true":                         "read write insert replicate upload",
	} {
		u := parse[User](t, fields)
		expect.Equal(t, trueOf("read", u.MayRead("d", "", ""), "write", u.MayWrite("d", "", ""), "insert", u.MayInsert("d", "", ""),
			"replicate", u.MayReplicate("d"), "upload", u.MayUpload("d"), "collector", u.IsCollector(), "only-reads", u.OnlyReads()), want, fields)
	}
}

func TestChangesOfAnAccount(t *testing.T) {
	const reader = "Grants:[{Database:d Read:true}]"
	for change, want := range map[[2]string]string{
		{reader, reader}:                         "login retains",
		{reader, "Super:true"}:                   "login retains",
		{"Super:true", reader}:                   "login",
		{"Super:true", ""}:                       "login reads-less",
		{reader, ""}:                             "login reads-less",
		{"Grants:[{Database:d Write:true}]", ""}: "login",
		{"CreateDB:true", ""}:                    "login",
		{"", "Hash:new"}:                         "",
		{"", "Disablings:1"}:                     "",
		{"", `Created:"2026-01-01T00:00:00Z"`}:   "",
	} {
		was, u := *parse[User](t, change[0]), parse[User](t, change[1])
		expect.Equal(t, trueOf("login", u.SameLogin(was), "retains", u.Retains(was), "reads-less", u.ReadsLess(was, "d")), want, change)
	}
}

func TestSavedGrantEndedBy(t *testing.T) {
	for fields, want := range map[string]bool{
		"": true, "Table:child Of:t": true, "Table:u": false, "Database:e": false, "Dropped:6": false, "WithDatabase:true": false, `Created:"2026-01-01T00:00:00Z"`: false,
	} {
		expect.Equal(t, parse[SavedGrant](t, "Database:d Table:t Dropped:5", fields).EndedBy(Database{Name: "d"}, "t", 5), want, fields)
	}
}

// A pipe never restores a user or a privilege that this cluster has removed.
func TestMissingUser(t *testing.T) {
	const offer = "Name:u Grants:[{Database:d Read:true Write:true} {Database:off Read:true} {Database:unknown Read:true}]"
	const all, read = "[{Database:d Read Write}]", "[{Database:d Read}]"
	for _, c := range []struct{ here, offered, want string }{
		{"", "", all},
		{"", "Grants:[]", "[]"},
		{"", "Grants:[{Database:\"\"}]", "[{Read Write}]"},
		{"", "Super:true", "nothing"},
		{"Users:[{Name:u Super:true}]", "", "nothing"},
		{"Users:[{Name:u Grants:[{Write:true}]}]", "", read},
		{"Users:[{Name:u Grants:[{Read:true Write:true}]}]", "", "nothing"},
		{"Withdrawals:[{User:u}]", "", "nothing"},
		{"Withdrawals:[{}]", "", "nothing"},
		{"Withdrawals:[{User:other}]", "", all},
		{"Withdrawals:[{User:u}]", `Created:"2026-01-01T00:00:00Z"`, all},
		{"Withdrawals:[{User:u Grant:{Database:d Table:t Write:true}}]", "", read},
		{"Withdrawals:[{User:u Grant:{Insert:true}}]", "", read},
		{"Withdrawals:[{User:u Grant:{Database:off Write:true}}]", "", all},
	} {
		v := parse[View](t, "Databases:[{Name:d} {Name:off Unpiped:true}]", c.here)
		got := "nothing"
		if u, missing := v.MissingUser(*parse[User](t, offer, c.offered)); missing {
			got = literal.Format(u.Grants)
		}
		expect.Equal(t, got, c.want, c)
	}
}

func TestAccountsOfPipes(t *testing.T) {
	v := parse[View](t, "Databases:[{Name:d} {Name:e}] Pipes:[{Name:p Databases:[d]} {Name:q Databases:[e]}] Users:[{Name:root Super:true} {Name:u Grants:[{} {Database:d} {Database:e}]}]",
		"Withdrawals:[{User:u Grant:{Database:d Upload:true}} {User:u Grant:{Database:e Read:true}} {User:v Grant:{Database:e Replicate:true}}]")
	expect.Equal(t, literal.Format(v.UserOffer(v.Pipes[0]).Users), "[{Name:u Grants:[{} {Database:d}]}]")
	expect.Equal(t, trueOf("u d", v.LostReplicate("u", "d"), "u e", v.LostReplicate("u", "e"), "v e", v.LostReplicate("v", "e")), "u d v e")
}
