package packages

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	gatewayCount    = 400
	gatewayInterval = 10 * time.Second // the default of Telegraf
)

// A fleet is the collectors of a large site. Each has its own account and TLS connections, and one series in plant.gates.
// Each has the level 50, but the first one has 95 until emptied is set.
type fleet struct {
	*machines
	acknowledged [gatewayCount]atomic.Int64 // the rows of each gateway
	emptied      atomic.Bool
	stop         func()
}

var telegrafToken = regexp.MustCompile(`token = "(\S+)"`)

// startFleet creates the accounts on a, and waits until each gateway has written.
func (b *machines) startFleet() *fleet {
	var tokens []string
	for n := range gatewayCount {
		file := b.sh(rig.A, fmt.Sprintf("tnode collector add gate%d --database plant --for telegraf", n))
		tokens = append(tokens, telegrafToken.FindStringSubmatch(file)[1])
	}

	ctx, cancel := context.WithCancel(b.t.Context())
	var running sync.WaitGroup
	f := &fleet{machines: b, stop: func() { cancel(); running.Wait() }}
	b.t.Cleanup(f.stop)
	trusted := b.trusted()
	for n, token := range tokens {
		transport := &http.Transport{
			TLSClientConfig: trusted.Clone(),
			DialContext:     func(ctx context.Context, _, endPoint string) (net.Conn, error) { return b.dial(ctx, endPoint) },
		}
		running.Go(func() {
			defer transport.CloseIdleConnections()
			f.run(ctx, n, token, &http.Client{Transport: transport, Timeout: maxStall})
		})
	}
	f.awaitEachWrites()
	return f
}

// run sends the rows of one gateway until ctx ends. Like Telegraf, it tries both hosts, and keeps a row until one takes it.
func (f *fleet) run(ctx context.Context, n int, token string, c *http.Client) {
	var line string
	for pause := gatewayInterval * time.Duration(n) / gatewayCount; loop.Pause(ctx, pause) == nil; pause = gatewayInterval {
		level := 50
		if n == 0 && !f.emptied.Load() {
			level = 95
		}
		if line == "" {
			line = fmt.Sprintf("gates,gate=%d level=%d,n=%di %d", n, level, f.acknowledged[n].Load(), time.Now().UnixNano())
		}
		if slices.ContainsFunc(dataHosts, func(name string) bool { return f.post(ctx, c, name, token, line) }) {
			f.acknowledged[n].Add(1)
			line = ""
		}
	}
}

// post reports whether a host has acknowledged a line. A host may be down or busy, but must not refuse the account.
func (f *fleet) post(ctx context.Context, c *http.Client, name, token, line string) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+endPoint(name)+"/api/v2/write?bucket=plant", strings.NewReader(line))
	if err != nil {
		f.t.Error(err)
		return false
	}
	r.Header.Set("Authorization", "Token "+token)

	response, err := c.Do(r)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden {
		f.t.Errorf("%s responds to %s with %s", name, line, response.Status)
	}
	return response.StatusCode == http.StatusNoContent
}

// awaitEachWrites waits until each gateway has got a further acknowledgement.
func (f *fleet) awaitEachWrites() {
	f.t.Helper()
	var before [gatewayCount]int64
	for n := range before {
		before[n] = f.acknowledged[n].Load()
	}
	for n := range before {
		f.wait(fmt.Sprint("a row of gateway ", n), func() bool { return f.acknowledged[n].Load() > before[n] })
	}
}

// checkRows stops the gateways, and checks that the site has each row that it has acknowledged.
func (f *fleet) checkRows() {
	f.t.Helper()
	f.stop()
	rows := must(f.t, f.clients(f.trusted()), "SELECT CAST(gate AS INT) AS g, COUNT(*) FROM plant.gates GROUP BY gate ORDER BY g")
	for n := range gatewayCount {
		if got, _ := rows.Int(n, 1); got < f.acknowledged[n].Load() { // the last row may be stored without an acknowledgement
			f.t.Errorf("gateway %d has %d rows, want %d", n, got, f.acknowledged[n].Load())
		}
	}
}
