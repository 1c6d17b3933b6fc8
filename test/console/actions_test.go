package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the cases of TestPagesTellTheTruth in which an action could have another effect than its label says.

func testChangeOfRule(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "silos level=5")
	programs.Query(t, c.Client, "CREATE ALARM silo_full ON plant.silos WHEN level > 90")
	p.press("Alarms")
	p.press("Change: silo_full")
	for _, statement := range []string{"DELETE FROM plant.silos", "CREATE OR REPLACE ALARM other ON plant.silos WHEN level > 80"} {
		p.MustElement("dialog textarea").MustSelectAllText().MustInput(statement)
		p.press("Save")
		p.expect("dialog", "must begin with CREATE OR REPLACE ALARM `silo_full` ON")
	}
	p.captureSizes("change-refused")
	p.MustElement("dialog textarea").MustSelectAllText().MustInput("create or replace alarm SILO_FULL on plant.silos WHEN level > 80")
	p.press("Save")
	p.expect("dialog", "The rule is changed")
	p.press("Close")

	programs.AwaitCell(t, c.Client, "SELECT COUNT(*) AS n FROM plant.silos", "n", "1")
	expect.Equal(t, slices.Contains(programs.Column(t, programs.Query(t, c.Client, "SHOW ALARM RULES"), "alarm"), "other"), false)
}

func testCSVWhileLoading(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", fmt.Sprintf("scale kg=7 %d\nscale kg=8", time.Now().Add(-3*time.Hour).UnixMilli()))
	p.follow("db", "plant", "table", "scale", "field", "kg", "last", "5m", "hold", "1h")
	p.expectLines("kg")
	p.MustEval(`() => { window.slowHost = Promise.withResolvers() }`)
	p.alterResponses("rest/sql", `(result) => slowHost.promise.then(() => result)`)
	p.press("6h")
	p.expect(".panel button:disabled", "CSV", "Limit")
	p.MustEval(`() => slowHost.resolve()`)
	expect.Equal(t, p.csvColumn("kg", "latest")[0], "7", "the first value in the file")
	p.reload()
}

func testConfirmations(t *testing.T, _ *programs.Cluster, p tab) {
	p.press("Query")
	p.run("DROP TABLE plant.any")
	p.expect(".result", "trash lists what can be undone")
	p.run("DROP VIEW plant.any")
	p.expect(".result", "permanently", "cannot be restored")
	expect.Equal(t, strings.Contains(p.text(".result"), "trash"), false, "the question names the trash")
	p.captureSizes("drop-view")
	p.press("Do not run it")
}

// The page gets the answers of a pair whose other host fails after the drain.
func testDrainOfNeededHost(_ *testing.T, _ *programs.Cluster, p tab) {
	p.MustEval(`async () => {
		let drained = false;
		const original = fetch;
		window.fetch = async (url, options) => {
			if (url.includes('/safe')) return Response.json({ safe: !drained, drained, reasons: ['dnode 2 is unreachable'] });
			if (!options.body?.includes('DRAIN')) return original(url, options);
			drained = true;
			return Response.json({ code: 0 });
		};
	}`)
	p.press("Operations")
	p.press("Drain… dnode 1")
	p.press("Drain")
	p.expect("dialog", "No, do not switch off", "Keep it running")
	expect.Equal(p.t, strings.Contains(p.text("dialog"), "It is drained"), false, "the dialog calls it drained")
	p.captureSizes("drain-needed")
	p.reload()
}

// The browser and the collector have the same address.
func testEndedLogin(t *testing.T, c *programs.Cluster, p tab) {
	programs.Query(t, c.Client, "CREATE USER gateway PASS 'password-1'")
	programs.Query(t, c.Client, "GRANT INSERT ON plant.* TO gateway")
	send := func(credentials, path, body string) {
		url := "http://" + credentials + c.Hosts[0].HTTP + path
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		must(t, err)
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		must(t, response.Body.Close())
	}
	rowsOfGateway := func() (list []string) {
		rows := programs.Query(t, c.Client, "SHOW SENDERS")
		for i := range rows.Data {
			if cell := func(name string) string { return rows.Text(i, rows.Index(name)) }; cell("user_name") == "gateway" {
				list = append(list, cell("db_name")+" "+cell("state")+" "+cell("rejected"))
			}
		}
		return list
	}
	send("gateway:mistyped@", "/rest/sql", "INSERT INTO plant.scale VALUES (NOW, 1)")
	send("gateway:password-1@", "/write?db=plant", "scale kg=9")
	expect.Equal(t, rowsOfGateway(), []string{"plant active 1"}, "after the password was corrected")

	send("", "/write?db=plant", "scale kg=9")
	p.press("Alarms")
	p.MustEval(`async () => {
		const { login } = localStorage;
		await (await import('./assets/api.js')).logOut();
		localStorage.login = login;
	}`)
	p.reload()
	p.expect("#banner", "Log in again")
	p.logIn("root", "taosdata").press("Overview")
	p.expect(".senders", "gateway")
	expect.Equal(t, rowsOfGateway(), []string{"plant active 1"}, "after refusals without an account")
	p.captureSizes("senders-one-row")
}
