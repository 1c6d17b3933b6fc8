package hosttest

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// start runs tnode pipe start with a login at the sink, and returns its remarks.
func start(t *testing.T, source, sink *testsite.Site, user, password string) string {
	t.Helper()
	login := client.DefaultConfig()
	login.User, login.Password = user, password
	var remarks strings.Builder
	tool := &pipe.Tool{
		Source: pipe.Access{Hosts: []string{"http://" + source.HTTP}, Config: client.DefaultConfig()},
		Sink:   pipe.Access{Hosts: []string{"http://" + sink.HTTP}, Config: login, ExplicitUser: true},
		Out:    t.Output(),
		Log:    &remarks,
	}
	defer tool.Close()
	if err := tool.Start(t.Context(), pipe.StartOptions{ID: "p"}); err != nil {
		t.Fatal(err)
	}
	return remarks.String()
}

// An ordinary login cannot drop the generated account of a pipe, so the operator must. The tool must
// give that advice only for an account that the pipe no longer uses.
func TestOnlyAnAbandonedAccountIsToBeDropped(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const advice, password = "Remove it there with: ", "chosen by the operator"
		source, sink := testsite.StartTwo(t)
		source.Create(t, "d", "VGROUPS 1")
		root := client.DefaultConfig()
		start(t, source, sink, root.User, root.Password)
		generated := sink.Show(t, "SHOW USERS").Want(t, 1, "name=pipe_.*").Cell("name")

		sink.Run(t, "ALTER USER "+generated+" PASS '"+password+"'")
		if remarks := start(t, source, sink, generated, password); strings.Contains(remarks, advice) {
			t.Errorf("the pipe keeps its account, but the tool prints: %s", remarks)
		}

		sink.Run(t, "CREATE USER mirror PASS '"+password+"' CREATEDB 1", "GRANT REPLICATE ON *.* TO mirror")
		remarks := start(t, source, sink, "mirror", password)
		_, statement, found := strings.Cut(remarks, advice)
		if !found {
			t.Fatalf("the pipe leaves %s, but the tool prints only: %s", generated, remarks)
		}
		statement, _, _ = strings.Cut(statement, "\n")
		sink.Run(t, statement)
		sink.Show(t, "SHOW USERS").Want(t, 0, "name="+generated)
		source.Write(t, "d", 0, 8)
		sink.AwaitCount(t, "d", 8)
	})
}
