package hosttest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// The limits of the smaller host bound both hosts, whichever leads a vgroup.
func TestQuotasOfTheSmallerHost(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.New(t, 2)
		c.Hosts[1].Configure("catalogMemory 2MiB", "supportVnodes 2")
		c.Start()
		refused := func(code uint16, statement string) bool {
			_, err := c.Client.Exec(t.Context(), statement)
			if programs.AwaitBackground(t, c.Client, err) {
				return false
			}
			refusal, ok := errors.AsType[*client.Error](err)
			if err != nil && (!ok || uint16(refusal.Code) != code || !strings.Contains(refusal.Text, "dnode 2")) {
				t.Fatalf("%.60s: got %v, want code %#x for dnode 2", statement, err, code)
			}
			return err != nil
		}
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 2")
		if !refused(errcode.OutOfVnodes, "CREATE DATABASE e REPLICA 2") {
			t.Error("dnode 2 got more than two vgroups")
		}
		const stable = "d.s (ts TIMESTAMP, v INT) TAGS (site VARCHAR(160))"
		c.Exec("CREATE STABLE " + stable)
		alarms := func() string { return fmt.Sprint(c.Query("SHOW ALARMS")) }
		programs.Await(t, "the alarm names supportVnodes", func() bool { return strings.Contains(alarms(), "of supportVnodes") })

		create := func(first, n int) string {
			s := "CREATE TABLE"
			for i := range n {
				s += fmt.Sprintf(" d.c%d USING d.s TAGS ('%s')", first+i, strings.Repeat("x", 160))
			}
			return s
		}
		for n := 0; !refused(errcode.CatalogFull, create(n, 100)); n += 100 {
			if n > 2200 { // each table takes more than 1,000 bytes
				t.Fatalf("%d tables were accepted", n)
			}
		}
		wide := "CREATE STABLE d.wide (ts TIMESTAMP"
		for i := range 1000 {
			wide += fmt.Sprintf(", c%d INT", i)
		}
		wide += ") TAGS (t INT)"
		if !refused(errcode.CatalogFull, wide) {
			t.Error("a super table was accepted at the limit")
		}
		c.Exec("CREATE STABLE IF NOT EXISTS " + strings.Replace(wide, "CREATE STABLE d.wide", "d.s", 1))
		c.Exec("INSERT INTO d.c0 USING d.s TAGS ('x') VALUES (NOW, 1)")
		programs.Await(t, "the alarm names both limits", func() bool {
			return strings.Contains(alarms(), "of catalogMemory (2 MiB), and its vgroups")
		})

		c.Exec("DROP STABLE d.s")
		c.Exec("PURGE STABLE d.s")
		programs.Await(t, "the purge frees the memory", func() bool { return !refused(errcode.CatalogFull, wide) })
	})
}

func TestOneAccountLeavesVgroupsAndTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "catalogMemory 1MiB", "supportVnodes 4")
		c.Exec("CREATE USER app PASS 'something' CREATEDB 1")
		app := wstest.Login(t, c.Hosts[0].HTTP, "app", "something")
		exhaust := func(format string, code int) {
			var r wstest.Response
			for i := 0; r.Code == 0; i++ {
				r = app.Query(1, fmt.Sprintf(format, i))
			}
			if r.Code != code {
				t.Fatalf("%.30s: %s", format, r.Message)
			}
		}
		exhaust("CREATE DATABASE d%d VGROUPS 1", errcode.OutOfVnodes)
		c.Exec("CREATE DATABASE other VGROUPS 1")
		columns := " (ts TIMESTAMP"
		for i := range 50 {
			columns += fmt.Sprintf(", c%d INT", i)
		}
		columns += ")"
		exhaust("CREATE TABLE d0.t%d"+columns, errcode.CatalogFull)
		c.Exec("CREATE TABLE other.t1000" + columns)
	})
}
