package probe

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzAnswer checks that a host dials only addresses in its own configuration, for any request.
func FuzzAnswer(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(`{"end_point":"127.0.0.2:6030","gossip_port":6031}`)
	f.Add(`{"end_point":"127.0.0.2:6030","gossip_port":22}`)
	f.Add(`{"end_point":"127.0.0.2:22","gossip_port":6031}`)
	f.Add(`{"end_point":"127.0.0.9:6030","settings":{"timezone":"UTC"}}`)
	f.Add(`{}`)
	c := conf.Default()
	c.FirstEp = "127.0.0.2:6030"
	h := Host{Config: c.Resolve("127.0.0.1"), Cluster: func() id.Cluster { return 1 }, Now: time.Now}
	f.Fuzz(func(t *testing.T, request string) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // so that no packet is sent
		body, err := h.Answer(ctx, []byte(request))
		if err != nil {
			return
		}
		var a Answer
		if err := json.Unmarshal(body, &a); err != nil {
			t.Fatal(err)
		}
		for _, d := range a.DialBacks {
			if d.Address != "127.0.0.2:6030" && d.Address != "127.0.0.2:6031" {
				t.Errorf("%s made it dial %s", request, d.Address)
			}
		}
	})
}
