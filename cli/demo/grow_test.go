package demo

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

func TestVerifyCensus(t *testing.T) {
	// over places masters round-robin on the first leading hosts. Each second replica goes on the
	// next of the first holding hosts.
	over := func(leading, holding int) census {
		c := make(census, grownHosts)
		for g := range growVgroups {
			for i, role := range []string{"master", "slave"} {
				at := (g%leading + i) % holding
				c[at] = append(c[at], client.Vnode{Group: uint32(g), Role: role, Rows: 10})
			}
		}
		return c
	}
	differs := over(4, 4)
	differs[2][0].Digest = "another"
	for _, c := range []struct {
		name        string
		census      census
		acked, lost int64
		want        error
	}{
		{"spread", over(4, 4), 80, 0, nil},
		{"still a pair", over(2, 2), 80, 0, errNotBalanced},
		{"one host leads nothing", over(3, 4), 80, 0, errNotBalanced},
		{"a row is not stored", over(4, 4), 81, 0, errLost},
		{"a row reads wrong", over(4, 4), 80, 1, errLost},
		{"replicas differ", differs, 80, 0, errLost},
	} {
		if err := errors.Join(c.census.checkSettled(), c.census.verify(c.acked, c.lost)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
	if over(4, 4)[:3].checkSettled() == nil {
		t.Error("vgroups with one replica count as settled")
	}
}

// TestLatencyIncludesDelayedWrites checks that writes which could not be sent during a stall are
// measured from their scheduled time.
func TestLatencyIncludesDelayedWrites(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const stall = 2 * steadyTables * time.Second / steadyRate // two writes per writer
		over := make(chan struct{})
		server := bubble.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			<-over
			_, _ = io.WriteString(w, `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[10]],"rows":1}`)
		}))
		config := client.DefaultConfig()
		config.EndPoints = []string{server.Listener.Addr().String()}
		config.Dial = network.ClientDial()
		c, err := client.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		l := &steadyLoad{client: c}
		if err := l.during(t.Context(), func(context.Context) error { time.Sleep(stall); close(over); return nil }); err != nil {
			t.Fatal(err)
		}
		began := l.tables[0].writes[0].due
		if got := l.between(began.Add(stall/2), began.Add(stall)); got.writes != steadyTables || got.p50 < stall/4 {
			t.Errorf("the second half of the stall: got %+v, want %d writes, half of which waited %v", got, steadyTables, stall/4)
		}
	})
}
