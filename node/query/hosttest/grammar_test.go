package hosttest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestDocumentedStatements checks that a host runs the examples in help and docs/reference/sql.md, and
// rejects the statements that they list as unsupported. Statements that need other machines are
// left to other tests.
func TestDocumentedStatements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := testhost.Start(t).Hosts[0]
		config := client.DefaultConfig()
		config.Database = "plant"
		c := programs.DialWith(t, config, h)
		machines := regexp.MustCompile(`DNODE|ARBITRATOR|SET arbitrator|ALTER SITE|SWITCHOVER|COMPARE REPLICAS|BALANCE VGROUP|RESUME|KILL|CREATE PIPE|SKIP PIPE`)
		if _, err := c.Exec(t.Context(), "CREATE PIPE ab WITH SINK ('sink.node-urls'='127.0.0.1:1')"); err != nil {
			t.Fatal(err)
		}
		for _, topic := range sql.Grammar {
			for _, s := range append(tableStatements(topic), topic.Examples...) {
				if machines.MatchString(s) && topic.Name != "SHOW" {
					continue
				}
				if _, err := c.Query(t.Context(), s); err != nil && !programs.AwaitBackground(t, c, err) {
					t.Errorf("%s: %v", s, err)
				}
			}
			for _, s := range topic.Unsupported {
				if _, err := c.Query(t.Context(), s); err == nil || !strings.Contains(err.Error(), "not supported in this version") {
					t.Errorf("%s is documented as unsupported, but got: %v", s, err)
				}
			}
		}
	})
}

// tableStatements returns a statement for each row of the tables in the topics SHOW and Types.
func tableStatements(topic sql.Topic) (list []string) {
	switch topic.Name {
	case "SHOW":
		for _, row := range topic.Table()[1:] {
			list = append(list, strings.NewReplacer("[", "", "]", "", "db", "plant", "stable", "pumps", "table", "p1", "view", "daily", " id", " 1").Replace(row[0]))
		}
	case "Types":
		for i, row := range topic.Table()[1:] {
			if name, _, _ := strings.Cut(strings.ReplaceAll(row[0], "(n)", "(9)"), ","); row[1] != "not in this version" {
				list = append(list, fmt.Sprintf("CREATE STABLE t%d (ts TIMESTAMP, v INT) TAGS (x %s)", i, name))
			}
		}
	}
	return list
}
