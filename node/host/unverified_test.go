package host

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// An unauthenticated peer calls every method that is open to it, claiming to be a running member, a
// stopped member and a non-member. The only effect is one notice with source addresses.
func TestUnauthenticatedCallsCauseOnlyNotice(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		b.kill()
		time.Sleep(time.Minute)
		before := a.Overview()
		caller := tc.addHost(addrC, 9)
		caller.uuid = id.UUID{9}
		for i := range 20 {
			for _, endPoint := range []string{addrA, addrB, "URGENT \x1b[2J"} {
				requests := map[string]any{
					peer.CallLookup: lookupRequest{EndPoint: endPoint, Cluster: id.Cluster(i + 2)},
					callJoin:        joinRequest{endPoint, level.Newest},
					callSucceed:     successionRequest{Successor: id.UUID{8}, EndPoint: endPoint, Waited: time.Hour},
				}
				for method, handler := range a.handlers {
					if !handler.public || method == callVouchedJoin {
						continue
					}
					body, err := json.Marshal(requests[method])
					if err != nil || requests[method] == nil {
						t.Fatalf("no request for %s, which is open to unauthenticated peers (%v)", method, err)
					}
					_, _ = caller.call(t.Context(), a, method, body, peer.Remote{Source: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})})
				}
			}
		}
		var notices, others []alarm.Finding
		for _, f := range a.Overview().Findings() {
			if f.Code == alarm.UnverifiedClaim {
				notices = append(notices, f)
			} else {
				others = append(others, f)
			}
		}
		if !reflect.DeepEqual(others, before.Findings()) {
			t.Errorf("findings changed from\n%v\nto\n%v", before.Findings(), others)
		}
		if text := fmt.Sprint(notices); len(notices) != 1 || notices[0].Code.Level() != alarm.Notice ||
			!strings.Contains(text, "at 192.0.2.0, 192.0.2.1, 192.0.2.2, 192.0.2.3 claims") || strings.Contains(text, "URGENT") {
			t.Errorf("got %q, want one notice with the first four sources", text)
		}
		time.Sleep(foreignHostsTTL + time.Second)
		if got := a.Overview().Claims; len(got) > 0 {
			t.Errorf("the notice still names %v", got)
		}
	})
}
