package mnode

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The owner repeats its claim, and the other cluster takes over before a handshake has delivered
// that claim.
func TestTakeoverWinsOverUndeliveredClaims(t *testing.T) {
	cluster := func(n id.Cluster) *View {
		return &View{Cluster: Cluster{ID: n}, Databases: []Database{{Name: "d", Created: time.Unix(int64(n), 0)}}}
	}
	claim := func(v *View) { SetSchemaOwner{Database: "d"}.apply(v, time.Time{}) }
	greet := func(from, to *View) {
		SetSchemaOwner{Database: "d", Owner: from.SchemaOwner("d")}.apply(to, time.Time{})
	}
	owner, other := cluster(1), cluster(2)
	greet(owner, other)
	for repetitions := range 4 {
		for range repetitions {
			claim(owner)
		}
		claim(other)
		greet(owner, other)
		greet(other, owner)
		if got, want := [2]id.Cluster{owner.SchemaOwner("d").Cluster, other.SchemaOwner("d").Cluster}, other.Cluster.ID; got != [2]id.Cluster{want, want} {
			t.Fatalf("after %d repetitions the clusters name the owners %v, want %d", repetitions, got, want)
		}
		owner, other = other, owner
	}
}
