package record

import (
	"errors"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the part of the Record that identifies a host: its key, its place in a cluster,
// and that cluster's secrets and feature level. The key changes only in a succession (successor.go). The cluster and dnode IDs
// are set once, by BeginBootstrap or Join. Each change is durable when its method returns.

// An Identity identifies a host. Key is generated when the data directory is created. The cluster
// fields are zero until the host has bootstrapped or joined a cluster.
type Identity struct {
	Key           peer.Key
	UUID          id.UUID `json:"-"` // derived from Key
	Cluster       id.Cluster
	Dnode         id.Host
	Secret        peer.Secret
	SecretNumber  uint32      `json:"Number,omitempty"` // version number of Secret
	Former        peer.Secret `json:",omitzero"`        // the previous secret, while it is valid
	Bootstrapping bool        `json:"Founding"`         // the first command is not yet known to be in the log
	Inviter       id.UUID     `json:",omitzero"`        // if set, the only directory through which this host joins
}

// Peer returns the identity in the form that the transport uses.
func (i *Identity) Peer() peer.Identity {
	return peer.Identity{
		Cluster: i.Cluster, Host: i.Dnode, Secret: i.Secret, SecretVersion: i.SecretNumber, PreviousSecret: i.Former,
	}
}

// CopySecrets copies the cluster secrets from v.
func (i *Identity) CopySecrets(v *meta.View) {
	i.Secret, i.SecretNumber, i.Former = v.Cluster.Secret, v.Cluster.SecretNumber, v.Cluster.Former
}

// Identity returns this host's identity.
func (r *Record) Identity() Identity { return r.get().Identity }

// PinInviter sets Identity.Inviter in the data directory dir, which it creates if necessary. The host
// must not be running.
func PinInviter(dir string, inviter id.UUID) (Identity, error) {
	r, err := Open(dir)
	if err != nil {
		return Identity{}, err
	}
	err = r.update(func(c *recordData) { c.Identity.Inviter = inviter })
	return r.Identity(), errors.Join(err, r.Close())
}

// NewClusterID returns a random cluster ID. It is never zero, and fits in an int64.
func NewClusterID() id.Cluster { return id.Cluster(randomUint64()>>1 | 1) }

// BeginBootstrap makes this host dnode 1 of a new cluster, and sets Identity.Bootstrapping.
func (r *Record) BeginBootstrap(cluster id.Cluster, secret peer.Secret) error {
	return r.update(func(c *recordData) {
		c.Identity.Cluster, c.Identity.Dnode, c.Identity.Secret, c.Identity.Bootstrapping = cluster, 1, secret, true
	})
}

// EndBootstrap records that the new cluster's first command is committed.
func (r *Record) EndBootstrap() error {
	return r.update(func(c *recordData) { c.Identity.Bootstrapping = false })
}

// Join makes this host the given dnode of v's cluster, with v's secrets and feature level.
func (r *Record) Join(dnode id.Host, v *meta.View) error {
	return r.update(func(c *recordData) {
		c.Identity.Cluster, c.Identity.Dnode = v.Cluster.ID, dnode
		c.Identity.CopySecrets(v)
		c.Level = max(c.Level, v.Level)
	})
}

// SaveSecrets stores the cluster secrets of v. The caller must check that they are not older than
// the stored ones.
func (r *Record) SaveSecrets(v *meta.View) error {
	return r.update(func(c *recordData) { c.Identity.CopySecrets(v) })
}

// Level returns the cluster feature level stored in this directory.
func (r *Record) Level() level.Level { return r.get().Level }

// RaiseLevel stores the feature level l, unless the stored one is higher. A binary that does not
// support the level can no longer open the directory.
func (r *Record) RaiseLevel(l level.Level) error {
	return r.update(func(c *recordData) { c.Level = max(c.Level, l) })
}
