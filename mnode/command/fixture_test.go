package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const testHash = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

var (
	uuidA = id.UUID{0xa}
	uuidW = id.UUID{0xee}
	t0    = time.Date(2026, 11, 21, 8, 0, 0, 0, time.UTC)
)

// onFirstDnode returns the command that creates a default database with all its vgroups on dnode 1.
func onFirstDnode(name, owner string) CreateDatabase {
	o := meta.DefaultOptions()
	return CreateDatabase{Name: name, Options: o, Hosts: slices.Repeat([][]id.Host{{1}}, o.Vgroups), Owner: owner}
}

// bootstrap creates a cluster of one host and an arbitrator.
var bootstrap = BootstrapCluster{Cluster: 7, Name: "plant", Secret: peer.Secret{1, 2}, EndPoint: "a:6030", UUID: uuidA, Arbitrator: "w:6042", Witness: uuidW, RootHash: testHash}

// newCluster returns a View at the newest level with the database d, and a function that applies a command to it.
func newCluster() (*meta.View, func(Command) meta.Result) {
	v := &meta.View{}
	run := func(c Command) meta.Result { return Envelope{At: t0, Command: c}.Apply(v, v.Index+1, 1) }
	run(bootstrap)
	run(onFirstDnode("d", ""))
	v.Level = level.Newest
	return v, run
}
