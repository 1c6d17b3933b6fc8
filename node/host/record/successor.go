package record

import (
	"encoding/json"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the identity that a stale directory takes once the cluster has agreed (node/host/succession.go).

// A Succession is the progress of a stale directory towards its new identity.
type Succession struct {
	Key      peer.Key
	Approved time.Time       `json:",omitzero"`  // zero until the cluster has bound the dnode to Key
	View     json.RawMessage `json:",omitempty"` // the metadata just after that
}

// Successor returns the directory that is to replace this one. Its key is durable, so a repeated request names the same one.
func (r *Record) Successor() (id.UUID, error) {
	if r.get().Succession == nil {
		if err := r.update(func(c *recordData) { c.Succession = &Succession{Key: peer.NewKey()} }); err != nil {
			return id.UUID{}, err
		}
	}
	return r.get().Succession.Key.UUID(), nil
}

// ApproveSuccessor records that v lists the result of Successor in the place of this directory.
func (r *Record) ApproveSuccessor(v *meta.View) error {
	view, err := meta.EncodeView(v)
	if err != nil {
		return err
	}
	return r.update(func(c *recordData) { c.Succession = &Succession{c.Succession.Key, time.Now(), view} })
}

// SuccessorApproved returns the time of ApproveSuccessor. It is zero before that, and after BecomeSuccessor.
func (r *Record) SuccessorApproved() time.Time {
	if s := r.get().Succession; s != nil {
		return s.Approved
	}
	return time.Time{}
}

// BecomeSuccessor makes this the Record of a member that has just joined, in one write. The WAL and the replicas
// must have been set aside.
func (r *Record) BecomeSuccessor() error {
	v, err := meta.DecodeView(r.get().Succession.View)
	if err == nil {
		err = SaveView(filepath.Dir(r.path), v)
	}
	if err != nil {
		return err
	}

	return r.update(func(c *recordData) {
		key := c.Succession.Key
		next := Identity{Key: key, UUID: key.UUID(), Cluster: c.Identity.Cluster, Dnode: c.Identity.Dnode}
		next.CopySecrets(v)
		*c = recordData{Identity: next, Level: max(c.Level, v.Level), History: c.History}
	})
}
