package host

import (
	"cmp"
	"context"
	"crypto/rand"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// followLevel notes the cluster's level in this host's record, so that a program which
// can't read what is written from now on stops before it touches anything. False: it is to
// be tried again.
func (h *Host) followLevel(v *mnode.View) bool {
	if v.Level <= h.record.level() {
		return true
	}
	if err := h.record.change(func(c *contents) { c.Level = max(c.Level, v.Level) }); err != nil {
		h.log.Error("the cluster's level can't be noted", "level", v.Level, "err", err)
		return false
	}
	h.log.Info("the cluster's level has risen: an older program does not start here any more", "level", v.Level)
	return true
}

// outdated reports whether a directory that is connected has a program with a lower level
// than this one.
func (h *Host) outdated(u id.UUID) bool {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u && l.State == peer.LinkUp {
			return !l.Remote.Level.Has(level.Newest)
		}
	}
	return false
}

// Origin is that of the stamps which this cluster gives now. It never waits.
//
// Invariant: no replica runs here with an origin from before the last tnode recover. The View may be
// older than that, or lost, so the record has it: the survivor's since the recovery, that of a host
// which joins since before its first replica. All other hosts were given up.
func (h *Host) Origin() id.Cluster {
	c := h.record.get()
	return cmp.Or(c.History.Later(h.View().History).Origin, c.Identity.Cluster)
}

// followHistory notes the cluster's history in this host's record. False: it is to be tried again.
func (h *Host) followHistory(v *mnode.View) bool {
	if v.History.Number <= h.record.get().History.Number {
		return true
	}
	err := h.record.change(func(c *contents) {
		c.Level = max(c.Level, v.Level)
		c.History = v.History
	})
	if err != nil {
		h.log.Error("the cluster's origin can't be noted", "err", err)
	}
	return err == nil
}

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
