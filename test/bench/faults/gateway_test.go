package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

const (
	seriesPerGateway = 250
	retryPause       = time.Second     // after both hosts have failed
	deliveryTimeout  = 5 * time.Minute // a batch that takes longer fails the benchmark
)

// A gateway sends line protocol over a TLS connection of its own, and stays with a host until that fails.
// All gateways have one address, as behind a router.
type gateway struct {
	number            int
	account, password string
	addresses         []string       // of the hosts
	clients           []*http.Client // by host

	host  int    // the index of the current host
	batch []byte // the result of sample
}

func newGateway(t *testing.T, s *readme.Site, number int, account, password string) *gateway {
	g := &gateway{number: number, account: account, password: password}
	for _, host := range s.Hosts {
		config, err := client.TLS(host.Path("/etc/tnode/ca.crt"), "", "")
		if err != nil {
			t.Fatal(err)
		}
		config.ServerName = host.Name
		g.addresses = append(g.addresses, host.Address)
		g.clients = append(g.clients, &http.Client{Transport: &http.Transport{TLSClientConfig: config}})
	}
	return g
}

// sample prepares a batch with one row for each series. No value raises an alarm.
func (g *gateway) sample() {
	now := time.Now().UnixNano()
	g.batch = nil // a failed request may still be reading the previous one
	for tank := range seriesPerGateway {
		g.batch = fmt.Appendf(g.batch, "tanks,gateway=g%d,tank=t%d level=%d.5,running=t %d\n", g.number, tank, 10+rand.IntN(70), now)
	}
}

// deliver sends the batch until it is acknowledged, and returns how often a host has refused it. After a
// failure, it tries the other host at once.
func (g *gateway) deliver(ctx context.Context) (refusals int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for attempt := 1; ; attempt++ {
		status, answer, err := g.post(ctx)
		switch {
		case status == http.StatusNoContent:
			return refusals, nil
		case ctx.Err() != nil, status == http.StatusBadRequest: // on status 400, a collector discards its batch
			return refusals, fmt.Errorf("gateway %d: status %d %s: %w", g.number, status, answer, err)
		case status != 0:
			refusals++
		}

		g.host = (g.host + 1) % len(g.clients)
		if attempt%len(g.clients) == 0 {
			time.Sleep(retryPause)
		}
	}
}

// post makes one attempt. status is zero if the host has not answered.
func (g *gateway) post(ctx context.Context) (status int, answer []byte, _ error) {
	url := "https://" + g.addresses[g.host] + ":6041/api/v2/write?bucket=plant"
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(g.batch))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Authorization", "Token "+g.account+":"+g.password)

	response, err := g.clients[g.host].Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(response.Body)
	return response.StatusCode, answer, err
}
