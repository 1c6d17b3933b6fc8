package sites

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// fakeTool returns a tool whose first host is down. The second host answers with handler.
func fakeTool(t *testing.T, handler http.HandlerFunc) *Tool {
	server := bubble.NewServer(t, handler)
	config := client.DefaultConfig()
	config.EndPoints = []string{"127.0.0.1:1", server.Listener.Addr().String()}
	config.Dial = network.ClientDial()
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return &Tool{Client: c, Hosts: config.EndPoints, Out: io.Discard}
}

func TestAttach(t *testing.T) {
	type record = client.Switchover
	moving, done := record{Number: 7, From: "a", To: "b", Moving: true}, record{Number: 7, From: "a", To: "b"}
	failed := record{Number: 7, From: "a", To: "b", Failure: "dnode 3 is offline"}
	for _, c := range []struct {
		name      string
		records   []record // one for each request; the last one repeats
		interrupt bool
		want      string // part of the error
	}{
		{"success", []record{moving, moving, done}, false, "<nil>"},
		{"rollback", []record{moving, failed}, false, "rolled back to site a: dnode 3 is offline"},
		{"stale success", []record{moving, {Number: 3, To: "b"}, failed}, false, "rolled back"},
		{"superseded", []record{moving, {Number: 9, To: "a"}}, false, "another command"},
		{"interrupt too late", []record{moving, moving, done}, true, "<nil>"},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var requests atomic.Int32
			var killed atomic.Bool
			tool := fakeTool(t, func(w http.ResponseWriter, r *http.Request) {
				if statement, _ := io.ReadAll(r.Body); len(statement) > 0 {
					killed.Store(string(statement) == "KILL TRANSACTION 7")
					fmt.Fprintf(w, `{"code":%d,"desc":"Transaction not exist"}`, errcode.NoTransaction)
					return
				}
				n := min(int(requests.Add(1)), len(c.records)) - 1
				if c.interrupt && n > 0 {
					interrupt()
				}
				s, site := c.records[n], "a"
				if !s.Moving && s.Failure == "" {
					site = s.To
				}
				json.NewEncoder(w).Encode(client.ReplicationMode{PrimarySite: site, Groups: 2, Sites: []client.Site{{Name: site, Masters: 2}}, Switchover: s})
			})
			if _, err := tool.Switchover(ctx, "b"); !strings.Contains(fmt.Sprint(err), c.want) || killed.Load() != c.interrupt {
				t.Errorf("got %v, killed %v; want %q, killed %v", err, killed.Load(), c.want, c.interrupt)
			}
		})
	}
}

func TestCountFindsLostRows(t *testing.T) {
	tool := fakeTool(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"code":0,"column_meta":[["count(*)","BIGINT",8]],"data":[[5]],"rows":1}`)
	})
	l := Load{client: tool.Client, tables: []string{"d.t0", "d.t1"}, acked: []int64{5, 7}}
	if acked, lost, err := l.Count(t.Context()); acked != 12 || lost != 2 || err != nil {
		t.Errorf("got %d of %d rows lost, %v; want 2 of 12", lost, acked, err)
	}
}

func TestCheckOutlastsABriefStall(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for stall, wantPass := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
			began := time.Now()
			tool := fakeTool(t, func(w http.ResponseWriter, _ *http.Request) {
				check := client.Check{Name: "in sync"}
				if time.Since(began) < stall {
					check.Problems = []string{"a replica is catching up"}
				}
				json.NewEncoder(w).Encode([]client.Check{check})
			})
			if err := tool.Check(t.Context(), "b"); (err == nil) != wantPass {
				t.Errorf("with a stall of %v: got %v, want success: %t", stall, err, wantPass)
			}
		}
	})
}
