package meta

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestDefaultReplica(t *testing.T) {
	for arbitrator, byHosts := range map[string][]int{"": {1, 1, 2, 3, 3}, "w:6042": {1, 1, 2, 2, 2}} {
		v := &View{Arbitrator: Arbitrator{EndPoint: arbitrator}}
		v.Dnodes = []Dnode{{UUID: id.UUID{9}, Learner: true}, {UUID: id.UUID{8}, Dropped: true}} // these hold no replicas
		for hosts, want := range byHosts {
			if got := v.DefaultReplica(); got != want {
				t.Errorf("%d hosts and the arbitrator %q: got %d, want %d", hosts, arbitrator, got, want)
			}
			v.Dnodes = append(v.Dnodes, Dnode{UUID: id.UUID{byte(hosts + 1)}})
		}
	}
}
