package host

import (
	"context"
	"crypto/rand"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// ChangeSecret gives the cluster another secret (ALTER CLUSTER SECRET). The old one is
// valid until every host and the arbitrator know the new one.
func (h *Host) ChangeSecret(ctx context.Context) error {
	var secret peer.Secret
	rand.Read(secret[:]) // never fails (crypto/rand, Go 1.24)
	return h.Exec(ctx, mnode.ChangeSecret{Secret: secret})
}

// takeSecrets takes over the cluster's secrets.
func (i *Identity) takeSecrets(v *mnode.View) {
	i.Secret, i.Number, i.Former = v.Cluster.Secret, v.Cluster.SecretNumber, v.Cluster.Former
}

// Secrets returns the cluster's newest secret that this host knows, and the previous one
// while that is still valid. A member always has a secret, even without a View or with an
// old one. Both are zero until the host is a member.
func (h *Host) Secrets() (newest, former peer.Secret) {
	self := h.record.Identity()
	if v := h.View(); v.Cluster.ID == self.Cluster && v.Cluster.SecretNumber >= self.Number {
		self.takeSecrets(v) // followSecret may not have recorded them yet
	}
	return self.Secret, self.Former
}

// followSecret makes the secrets of the newest View those of this host. They are in its
// record before anybody is told that it has them: without them it would be outside. False:
// it is to be tried again.
func (h *Host) followSecret(v *mnode.View) bool {
	self := h.record.Identity()
	next := self
	next.takeSecrets(v)
	if v.Cluster.ID != self.Cluster || next == self || next.Number < self.Number {
		return true // an old View, from before the last start
	}
	if err := h.record.change(func(c *contents) { c.Identity.takeSecrets(v) }); err != nil {
		h.log.Error("the cluster's new secret can't be noted: this host would be outside once the old one ends", "err", err)
		return false
	}
	h.net.SetIdentity(next.Peer())
	h.log.Info("cluster secret changed", "number", next.Number, "former_valid", next.Former != peer.Secret{})
	return true
}

// secretOf is the number of the secret that another directory has proved to know.
func (h *Host) secretOf(u id.UUID) uint32 {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u {
			return l.Secret
		}
	}
	return 0
}
