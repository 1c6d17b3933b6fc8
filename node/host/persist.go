package host

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file copies three values from the cluster metadata (the View) to the host's identity file
// (the Record): the feature level, the recovery history and the cluster secrets. The host needs
// them at startup, when its cached View may be old or missing. Only reconcileLoop calls the persist
// methods, and they never replace a value with an older one.
//
// Origin and Secrets read such values from whichever of the two is newer. ChangeSecret starts a
// rotation of the secret.

// persistLevel saves the cluster's feature level in the Record, so that an older binary that
// cannot read the new formats stops before it modifies anything. It returns false if the caller
// must retry.
func (h *Host) persistLevel(v *meta.View) bool {
	if v.Level <= h.record.Level() {
		return true
	}
	if err := h.record.RaiseLevel(v.Level); err != nil {
		h.log.Error("saving the cluster feature level failed", "level", v.Level, "err", err)
		return false
	}
	h.log.Info("cluster feature level raised; older versions can no longer start on this host", "level", v.Level)
	return true
}

// Origin returns the origin of the HLC timestamps that this cluster issues now. The origin is the
// cluster ID, until tnode recover assigns a new one. Origin does not block.
//
// Invariant: no local replica runs with an origin from before the last tnode recover. The View may
// be older than that, or lost, so the Record also stores the origin. Each survivor stores it during
// the recovery, and a joining host before it creates its first replica. The recovery abandoned all
// other hosts.
func (h *Host) Origin() id.Cluster {
	return cmp.Or(h.record.History().Later(h.View().History).Origin, h.record.Identity().Cluster)
}

// persistHistory saves the cluster's recovery history in the Record. It returns false if the
// caller must retry.
func (h *Host) persistHistory(v *meta.View) bool {
	if v.History.Number <= h.record.History().Number {
		return true
	}
	err := h.record.SaveHistory(v)
	if err != nil {
		h.log.Error("saving the cluster's recovery history failed", "err", err)
	}
	return err == nil
}

// ChangeSecret rotates the cluster secret (ALTER CLUSTER SECRET). The old secret remains valid
// until every host and the arbitrator have the new one. It first revokes the token of tnode invite.
func (h *Host) ChangeSecret(ctx context.Context) error {
	// A holder of the old secret may have stored a token of its own, which would obtain the new secret.
	// This is a separate command, because the replicas of the previous release must apply ChangeSecret in the same way.
	if err := h.Exec(ctx, command.SetSetting{Name: conf.Invitation}); err != nil {
		return fmt.Errorf("revoke the token of tnode invite: %w", err)
	}

	var secret peer.Secret
	rand.Read(secret[:]) // never fails (crypto/rand, Go 1.24)
	return h.Exec(ctx, command.ChangeSecret{Secret: secret})
}

// Secrets returns the cluster's newest secret that this host knows, and the previous one
// while that is still valid. A member always has a secret, even without a View or with an
// old one. Both are zero until the host is a member.
func (h *Host) Secrets() (newest, former peer.Secret) {
	self := h.record.Identity()
	if v := h.View(); v.Cluster.ID == self.Cluster && v.Cluster.SecretNumber >= self.SecretNumber {
		self.CopySecrets(v) // persistSecrets may not have recorded them yet
	}
	return self.Secret, self.Former
}

// persistSecrets switches this host to the secrets in v. It saves them in the Record before it
// announces them, because a host that lost them in a crash would be locked out. It returns false
// if the caller must retry.
func (h *Host) persistSecrets(v *meta.View) bool {
	self := h.record.Identity()
	next := self
	next.CopySecrets(v)
	if v.Cluster.ID != self.Cluster || next == self || next.SecretNumber < self.SecretNumber {
		return true // the secrets are unchanged, or the View is older than the Record
	}
	if err := h.record.SaveSecrets(v); err != nil {
		h.log.Error("saving the new cluster secret failed; this host would be locked out once the old one is retired", "err", err)
		return false
	}
	h.net.SetIdentity(next.Peer())
	h.log.Info("cluster secret changed", "number", next.SecretNumber, "former_valid", next.Former != peer.Secret{})
	return true
}
