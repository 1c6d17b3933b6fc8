package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// registers is a set of clients that read and write a few shared rows through all hosts and record
// every operation. A register is the row at one fixed timestamp of a table. Each attempt is one
// operation. Only the cluster itself retries it, under the same statement ID (R46).
type registers struct {
	hosts   []string // end points
	keys    int
	http    *http.Client
	began   time.Time
	value   atomic.Int64 // last value written; each is written once
	random  *rand.Rand   // seeds the clients' generators
	clients []*registerClient
	load    *load // collects error responses and violations
}

// registerClient is a client with one operation in flight.
type registerClient struct {
	all     *registers
	number  int
	random  *rand.Rand
	host    int // index of the host that it uses
	history []operation
	counts
}

// counts counts operations by outcome.
type counts struct {
	completed     int // succeeded
	refused       int // certainly without effect
	unknownWrites int
	unknownReads  int
}

func (c *counts) add(o counts) {
	c.completed += o.completed
	c.refused += o.refused
	c.unknownWrites += o.unknownWrites
	c.unknownReads += o.unknownReads
}

// registerDatabase holds the registers.
const registerDatabase = "r"

func registerTable(key int) string { return fmt.Sprintf("%s.k%d", registerDatabase, key) }

func newRegisters(hosts []string, keys, clients int, random *rand.Rand, load *load) *registers {
	r := &registers{hosts: hosts, keys: keys, began: time.Now(), random: random, load: load, http: &http.Client{
		Transport: &http.Transport{MaxIdleConnsPerHost: clients, DialContext: (&net.Dialer{Timeout: 300 * time.Millisecond}).DialContext},
	}}
	for n := range clients {
		r.clients = append(r.clients, &registerClient{all: r, number: n, random: rand.New(rand.NewPCG(random.Uint64(), 0)), host: n})
	}
	return r
}

// prepare creates the database and the tables of the registers.
func (r *registers) prepare(ctx context.Context, on *rig.Rig, vgroups int) error {
	create := fmt.Sprintf("CREATE DATABASE %s REPLICA %d VGROUPS %d", registerDatabase, replicasOf(registerDatabase), vgroups)
	if err := on.SQL(ctx, rig.A, create); err != nil {
		return err
	}
	for key := range r.keys {
		if err := on.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v BIGINT)", registerTable(key))); err != nil {
			return err
		}
	}
	return nil
}

// run keeps all clients busy until ctx ends.
func (r *registers) run(ctx context.Context) {
	var all sync.WaitGroup
	for _, c := range r.clients {
		all.Go(func() { c.run(ctx) })
	}
	all.Wait()
}

// clientTimeouts lists the timeouts that clients choose from. Short ones abandon a statement in
// flight. Long ones observe the result of the cluster's own retries.
var clientTimeouts = []time.Duration{100 * time.Millisecond, 300 * time.Millisecond, time.Second, 8 * time.Second}

func (c *registerClient) run(ctx context.Context) {
	for ctx.Err() == nil {
		before := c.completed
		c.operate(c.all.hosts[c.host%len(c.all.hosts)], c.random.IntN(c.all.keys), c.random.IntN(2) == 0, clientTimeouts[c.random.IntN(len(clientTimeouts))])
		if c.completed == before || c.random.IntN(8) == 0 {
			c.host++ // switch hosts after a failure, and sometimes at random
		}
		sleep(ctx, time.Duration(c.random.Int64N(int64(c.all.load.delays.register))))
	}
}

// readAll reads every register on each of hosts. It is called at the end of a run.
func (r *registers) readAll(hosts []string, timeout time.Duration) error {
	c := r.clients[0]
	for _, host := range hosts {
		for key := range r.keys {
			before := c.completed
			if c.operate(host, key, false, timeout); c.completed == before {
				return fmt.Errorf("register %d can't be read at %s", key, host)
			}
		}
	}
	return nil
}

func (c *registerClient) operate(host string, key int, write bool, timeout time.Duration) {
	o := operation{client: c.number, key: key, write: write}
	statement := fmt.Sprintf("SELECT v FROM %s WHERE ts = %d", registerTable(key), firstRow)
	if write {
		o.value = c.all.value.Add(1)
		statement = fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", registerTable(key), firstRow, o.value)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	o.sent = int64(time.Since(c.all.began))
	answer, err := rig.PostSQL(ctx, c.all.http, host, statement)
	o.returned = int64(time.Since(c.all.began))
	var value int64
	end := unanswered
	if err == nil {
		value, end = parseResponse(answer)
		if end == unexpectedCode {
			c.all.load.report(fmt.Errorf("%s at %s returned an unexpected error code: %s", statement, host, answer))
		} else if end != done {
			c.all.load.countError(answer)
		}
	} else if dialFailed(err) {
		end = noEffect
	}
	switch {
	case end == noEffect:
		c.refused++
		return
	case end != done && !write:
		c.unknownReads++
		return
	case end != done:
		c.unknownWrites++
		o.returned = openEnd
	default:
		c.completed++
	}
	if !write {
		o.value = value
	}
	c.history = append(c.history, o)
}

// outcome is the result of an operation.
type outcome int

const (
	unanswered     outcome = iota // it may have had an effect
	unexpectedCode                // an error code that does not tell whether it had an effect
	noEffect
	done
)

// parseResponse returns the value and the outcome in a response. It trusts the codes that guarantee
// that nothing was stored, so a value that appears anyway counts as never written.
func parseResponse(answer string) (value int64, end outcome) {
	var a struct {
		Code       int
		ColumnMeta [][]any `json:"column_meta"`
		Data       [][]json.Number
	}
	if err := json.Unmarshal([]byte(answer), &a); err != nil {
		return 0, unanswered
	}
	switch a.Code {
	case 0:
	case client.CodeOutOfService, client.CodeNoConnection, client.CodeNotReady, client.CodeRestoring,
		client.CodeNotLeader, client.CodeWriteStall, client.CodeBufferFull:
		return 0, noEffect
	case client.CodeNoDnode: // from a host that has not joined yet, or was dropped
		if *grow {
			return 0, noEffect
		}
		return 0, unexpectedCode
	case client.CodeUnknownOutcome:
		return 0, unanswered
	default:
		return 0, unexpectedCode
	}
	if len(a.Data) > 0 && len(a.Data[0]) == 1 {
		v, err := a.Data[0][0].Int64()
		if err != nil {
			return 0, unanswered
		}
		return v, done
	}
	return 0, done
}

func dialFailed(err error) bool {
	var dial *net.OpError
	return errors.As(err, &dial) && dial.Op == "dial"
}

// history returns the operations of all clients, ordered by send time. No client may be running.
func (r *registers) history() []operation {
	var all []operation
	for _, c := range r.clients {
		all = append(all, c.history...)
	}
	slices.SortFunc(all, func(a, b operation) int { return cmp.Compare(a.sent, b.sent) })
	return all
}

func (r *registers) counts() (sum counts) {
	for _, c := range r.clients {
		sum.add(c.counts)
	}
	return sum
}
