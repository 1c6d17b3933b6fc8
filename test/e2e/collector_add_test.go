package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestCollectorAdd(t *testing.T) {
	t.Parallel()
	_, a, b, _ := testhost.Pair(t)
	c := dial(t, a)
	command := func(args string) []string { return strings.Fields("collector add -c " + a.Conf + " " + args) }
	show := func(what string) string { return fmt.Sprint(query(t, c, "SHOW "+what).Data) }

	mustRunTnode(t, command("line2 --database Plant")...)
	if code, out := runTnode(t, command("line2 -d plant")...); code == 0 { // the collector may have the file, and write later
		t.Errorf("the password of a collector without rows was replaced: %s", out)
	}
	checkContains(t, show("CREATE DATABASE plant"), "REPLICA 2", "PRECISION 'ns'", "MAX_SILENCE 900s")
	query(t, c, "ALTER DATABASE plant MAX_SILENCE 1h")
	mustRunTnode(t, command("line2 -d plant --for prometheus --new-password")...)
	config := mustRunTnode(t, command("line2 -d plant --new-password")...)
	checkContains(t, show("CREATE DATABASE plant"), "MAX_SILENCE 3600s")
	checkContains(t, config, "http://"+a.HTTP, "http://"+b.HTTP, `token = "line2:`)
	password := regexp.MustCompile(`line2:(\w+)`).FindStringSubmatch(config)[1]
	writes := func() bool {
		status, _, _ := httpRequest(a, http.MethodPost, "/api/v2/write?bucket=plant", "line2", password, "pumps flow=1")
		return status == http.StatusNoContent
	}
	await(t, "the printed password works", writes)

	query(t, c, "CREATE DATABASE old VGROUPS 1")
	mustRunTnode(t, command("line3 -d old --new-password")...)
	checkContains(t, show("CREATE DATABASE old"), "PRECISION 'ms'", "MAX_SILENCE 900s")

	query(t, c, "CREATE USER monitor PASS 'a long one'")
	before := show("USERS") + show("GRANTS")
	for args, want := range map[string]string{
		"line2 -d plant":                        "repeat this command with --new-password",
		"LINE2 -d Plant":                        "collector line2 exists",
		"line2 -d other --new-password":         "choose another name",
		"root -d other --new-password":          "choose another name",
		"line2 -d other":                        "choose another name",
		"root -d other":                         "choose another name",
		"monitor -d other":                      "choose another name",
		"new":                                   "--database",
		"a:b -d other":                          "letters",
		"new -d information_schema":             "information_schema",
		"new -d Information_Schema":             "information_schema",
		"new -d other --for nagios":             "--for",
		"new -d other --topic a":                "needs --for mqtt",
		"new -d other --for mqtt --topic a/#/b": "--topic",
		"new -d other --for mqtt --broker host": "--broker",
	} {
		if code, out := runTnode(t, command(args)...); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: got exit code %d, want an error with %q: %s", args, code, want, out)
		}
	}
	if after := show("USERS") + show("GRANTS"); after != before || strings.Contains(show("DATABASES"), "other") {
		t.Errorf("bad input changed the cluster: %s %s", after, show("DATABASES"))
	}
	await(t, "the password still works", writes)
}
