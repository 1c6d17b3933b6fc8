package hosttest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// The external tests of this package connect real clusters, which run in the test's process.
// test/requirements has the tests that need the command line, crashes or much data.

// These are short names for the most used parts of package testsite.
type (
	site    = testsite.Site
	listing = testsite.Listing
)

const showStreams, positive = testsite.ShowStreams, testsite.Positive

var (
	siteOf, twoSites = testsite.Of, testsite.StartTwo
	settle, converge = testsite.Settle, testsite.Converge
	step, yesterday  = bubble.Step, testsite.Yesterday
)

// The directions of a pipe.
const oneWay, twoWay = false, true

// tool returns tnode pipe for a source and a sink. It logs in to both as root.
func tool(t *testing.T, source, sink *site, both bool) *pipe.Tool {
	access := func(s *site) pipe.Access {
		return pipe.Access{Hosts: []string{"http://" + s.HTTP}, Config: client.DefaultConfig()}
	}
	tool := &pipe.Tool{Source: access(source), Sink: access(sink), Both: both, Out: t.Output(), Log: t.Output()}
	t.Cleanup(tool.Close)
	return tool
}

// startPipe starts the pipe p for all databases, and waits for its initial sync.
func startPipe(t *testing.T, source, sink *site, both bool) {
	t.Helper()
	must(t, tool(t, source, sink, both).Start(t.Context(), pipe.StartOptions{ID: "p", Wait: true}))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
