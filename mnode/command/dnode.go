package command

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands about data hosts (dnodes): their life cycle and their location
// labels. They change only an unpublished View that the caller owns.
//
//	CreateDnode ──▶ created ── AdmitDnode ──▶ joined ── DropDnode ──▶ dropping
//	                                                                     │ RemoveDnode
//	                                                                     ▼
//	                                                                 tombstone
//
// A "directory" is a host's identity: the UUID of its data directory. AdmitDnode binds one to a
// dnode, and replaces it only after RestoreDnode. Dnode IDs are never reused.
//
// A joining host receives the cluster secret, so it must be identified. A proof is a prefix of its
// UUID, which the operator copies from the new host into CREATE DNODE.

// CheckEndPoint checks that endPoint has the form host:port. It does not resolve the name.
func CheckEndPoint(endPoint string) error {
	i := strings.LastIndexByte(endPoint, ':')
	if i < 1 || i == len(endPoint)-1 || len(endPoint) > meta.MaxEndPoint || strings.ContainsAny(endPoint, " \t\n\x00'\"") {
		return meta.Errorf(errcode.Invalid, "Invalid parameters: endpoint %q, want host:port", endPoint)
	}
	return nil
}

// CreateDnode registers the host that will join from EndPoint. Until the host joins, the
// command may be repeated with a different Proof.
type CreateDnode struct {
	EndPoint string
	Proof    string `json:",omitempty"` // as entered; if empty, admission needs AdmitDnode.Vouched
}

func (c CreateDnode) apply(v *meta.View, now time.Time) meta.Result {
	if err := CheckEndPoint(c.EndPoint); err != nil {
		return RejectWith(err)
	}
	proof, err := meta.ParseProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return RejectWith(err)
	}

	if d, ok := v.DnodeAt(c.EndPoint); ok {
		if d.UUID.IsZero() && proof != "" && proof != d.Proof {
			mutableDnode(v, d.ID).Proof = proof
			return meta.Result{Number: uint64(d.ID)}
		}
		return Reject(errcode.DnodeExists, "Dnode already exists: %s is dnode %d", c.EndPoint, d.ID)
	}
	if len(v.Dnodes) >= maxDnodes {
		return Reject(errcode.OutOfDnodes, "too many dnodes: %d were created", len(v.Dnodes))
	}

	acknowledgeRemovalAt(v, c.EndPoint)
	d := meta.Dnode{ID: v.NextDnode, EndPoint: c.EndPoint, Proof: proof, Created: now}
	v.NextDnode++
	v.Dnodes = append(v.Dnodes, d)
	return meta.Result{Number: uint64(d.ID)}
}

// AdmitDnode binds a directory to the dnode that was created for EndPoint.
type AdmitDnode struct {
	EndPoint string
	UUID     id.UUID // authenticated UUID of the joining host
	Vouched  bool    `json:",omitempty"` // the host is on the same machine
}

func (c AdmitDnode) apply(v *meta.View, _ time.Time) meta.Result {
	if c.UUID.IsZero() {
		return Reject(errcode.Invalid, "Invalid parameters: the host has no directory ID")
	}

	if d, ok := v.DnodeOf(c.UUID); ok {
		switch {
		case d.Dropped:
			return Reject(errcode.NotAdmitted, "dnode %d was %s", d.ID, d.DroppedMessage())
		case d.EndPoint != c.EndPoint:
			return Reject(errcode.NotAdmitted, "this directory is dnode %d at %s", d.ID, d.EndPoint)
		}
		return meta.Result{Number: uint64(d.ID)}
	}

	d, ok := v.DnodeAt(c.EndPoint)
	if !ok {
		return Reject(errcode.NoDnode, "Dnode does not exist: the cluster has no host %s", c.EndPoint)
	}
	if !d.UUID.IsZero() && !d.Restoring {
		return Reject(errcode.NotAdmitted, "%s", meta.MissingDirectoryMessage(d.ID, v.Cluster.ID))
	}
	if err := checkAdmission(d, c.UUID, c.Vouched); err != nil {
		return RejectWith(err)
	}

	p := mutableDnode(v, d.ID)
	p.UUID, p.Proof, p.Restoring, p.OfflineSince = c.UUID, "", false, time.Time{}
	return meta.Result{Number: uint64(d.ID)}
}

// Check returns the error with which v would reject c, or nil. It does not modify v.
func (c AdmitDnode) Check(v *meta.View) *meta.Error { return c.apply(v.Clone(), time.Time{}).Err }

// checkAdmission returns an error if directory u may not join as d.
func checkAdmission(d meta.Dnode, u id.UUID, vouched bool) error {
	switch {
	case d.Proof != "" && !strings.HasPrefix(u.String(), d.Proof):
		return meta.Errorf(errcode.NotAdmitted,
			"dnode %d expects a different directory than the one at %s: "+
				"compare the proof of that host (%s) with the PROOF in the statement",
			d.ID, d.EndPoint, meta.Proof(u))
	case d.Proof == "" && !vouched:
		return meta.Errorf(errcode.NoDnode, "dnode %d was created without the proof of its directory", d.ID)
	}
	return nil
}

// MoveDnode records the new address of a dnode. It moves no replicas.
type MoveDnode struct {
	UUID     id.UUID
	EndPoint string
}

func (c MoveDnode) apply(v *meta.View, _ time.Time) meta.Result {
	if err := CheckEndPoint(c.EndPoint); err != nil {
		return RejectWith(err)
	}
	d, ok := v.DnodeOf(c.UUID)
	if !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: no member has directory %s", c.UUID.Short())
	}

	// Two dnodes never share an end point. The previous holder of this one must have moved too,
	// so it gets the vacated end point until it reports its new one.
	if other, taken := v.DnodeAt(c.EndPoint); taken {
		mutableDnode(v, other.ID).EndPoint = d.EndPoint
	}
	mutableDnode(v, d.ID).EndPoint = c.EndPoint
	return meta.Result{Number: uint64(d.ID)}
}

// DropDnode starts the removal of a dnode. The master drops a dnode automatically (Overdue) once it
// has been offline for longer than the setting offlineThreshold. An operator's DropDnode for such a
// dnode only acknowledges that removal.
type DropDnode struct {
	Dnode   id.Host
	Overdue bool `json:",omitempty"` // set by the master after offlineThreshold
}

func (c DropDnode) apply(v *meta.View, _ time.Time) meta.Result {
	d, ok := v.Dnode(c.Dnode)
	if d.Removal == meta.RemovalUnacknowledged && !c.Overdue {
		mutableDnode(v, d.ID).Removal = meta.RemovalAcknowledged
		return meta.Result{Number: uint64(d.ID)}
	}

	if !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	}

	after := v.Clone()
	mutableDnode(after, d.ID).Dropping = true
	if err := cmp.Or(CheckDroppable(v, d), checkSitesRemain(v, after)); err != nil {
		return RejectWith(err)
	}

	if c.Overdue && !d.Dropping {
		mutableDnode(v, d.ID).Removal = meta.RemovalUnacknowledged
	}
	mutableDnode(v, d.ID).Dropping = true
	return meta.Result{Number: uint64(d.ID)}
}

// CheckDroppable returns an error if too few hosts would remain without d. It considers all groups,
// because the replicas of other dnodes that are being dropped also need a host.
func CheckDroppable(v *meta.View, d meta.Dnode) (trashErr error) {
	all := v.EligibleHosts()
	others := slices.DeleteFunc(slices.Clone(all), func(n id.Host) bool { return n == d.ID })
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool { return m.Dnode == d.ID })
		unaffected := !here && len(others) == len(all)
		if g.State == meta.Dropping || unaffected {
			continue
		}
		switch {
		case g.ID == id.Mnode && len(others) == 0:
			return meta.Errorf(errcode.MnodeMaster, "Cannot drop mnode which is leader: dnode %d is the only one", d.ID)
		case len(others) < v.DesiredReplicas(g) && v.InTrash(g.ID):
			trashErr = dnodeNeededError(v.TrashedWith(g.ID), d.ID)
		case len(others) < v.DesiredReplicas(g) && here:
			return meta.Errorf(errcode.OutOfDnodes,
				"more dnodes are needed: a replica of vgroup %d on dnode %d cannot be moved to another host; "+
					"if its directory is permanently lost, keep the dnode and %s",
				g.ID, d.ID, alarm.ReplaceHost)
		case len(others) < v.DesiredReplicas(g):
			return meta.Errorf(errcode.OutOfDnodes,
				"more dnodes are needed: %d for vgroup %d, which must move off another dnode that is being dropped",
				v.DesiredReplicas(g), g.ID)
		}
	}
	return trashErr // reported last, so that the operator purges only if that suffices
}

// RemoveDnode completes a DropDnode and turns the dnode into a tombstone.
type RemoveDnode struct{ Dnode id.Host }

func (c RemoveDnode) apply(v *meta.View, _ time.Time) meta.Result {
	d, ok := v.Dnode(c.Dnode)
	if !ok || d.Dropped || !d.Dropping {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d is not being dropped", c.Dnode)
	}
	if g, busy := v.GroupOn(d.ID); busy {
		return Reject(errcode.Conflict, "dnode %d still holds a replica of group %d", d.ID, g)
	}

	p := mutableDnode(v, d.ID)
	p.Dropped, p.Dropping, p.Restoring = true, false, false
	undrain(v, d.ID)
	return meta.Result{Number: uint64(d.ID)}
}

// RestoreDnode lets the next empty directory that joins from the dnode's end point replace
// the dnode's directory. The replicas in the old directory are abandoned.
type RestoreDnode struct {
	Dnode id.Host
	Proof string `json:",omitempty"` // see CreateDnode.Proof
}

func (c RestoreDnode) apply(v *meta.View, _ time.Time) meta.Result {
	d, ok := v.Dnode(c.Dnode)
	switch {
	case !ok || d.Dropped:
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	case d.Dropping:
		return Reject(errcode.Conflict, "dnode %d is being dropped: after the drop has finished, %s", d.ID, alarm.AddHost)
	case d.UUID.IsZero():
		return Reject(errcode.Conflict, "dnode %d has never reported, so there is nothing to restore: start tnode at %s", d.ID, d.EndPoint)
	}

	proof, err := meta.ParseProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return RejectWith(err)
	}

	p := mutableDnode(v, d.ID)
	p.Restoring, p.Proof = true, proof
	return meta.Result{Number: uint64(d.ID)}
}

// KeepDnode cancels a RestoreDnode because the original directory has returned.
type KeepDnode struct{ Dnode id.Host }

func (c KeepDnode) apply(v *meta.View, _ time.Time) meta.Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	mutableDnode(v, c.Dnode).Restoring = false
	return meta.Result{Number: uint64(c.Dnode)}
}

// MarkOffline records when a dnode went offline, or with a zero Since that it is back. The
// time is replicated so that offlineThreshold keeps counting across master changes.
type MarkOffline struct {
	Dnode id.Host
	Since time.Time
}

func (c MarkOffline) apply(v *meta.View, _ time.Time) meta.Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	mutableDnode(v, c.Dnode).OfflineSince = c.Since
	return meta.Result{Number: uint64(c.Dnode)}
}

// CheckRestorable returns an error if the directory of dnode n cannot be abandoned because it
// holds the only replica of a vgroup.
func CheckRestorable(v *meta.View, n id.Host) (trashErr *meta.Error) {
	d, _ := v.Dnode(n)
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool { return m.UUID == d.UUID && !m.Joining })
		elsewhere := slices.ContainsFunc(g.DataMembers(), func(m meta.Member) bool {
			return m.UUID != d.UUID && !m.Joining && !v.DirectoryLost(m)
		})
		switch {
		case g.ID == id.Mnode || g.State != meta.Formed || !here || elsewhere:
		case v.InTrash(g.ID):
			trashErr = dnodeNeededError(v.TrashedWith(g.ID), n)
		default:
			return meta.Errorf(errcode.Conflict,
				"dnode %d has the only copy of a part of database %s: find its directory and start it there. "+
					"If it is lost, save the other vgroups with tnode backup --database %[2]s DIRECTORY, "+
					"run DROP DATABASE %[2]s and PURGE DATABASE %[2]s, then run this statement again",
				n, g.Database)
		}
	}
	return trashErr
}

// dnodeNeededError returns the error for dropping or restoring a dnode that t depends on. The message includes
// the ID of the drop, because a live database may have the same name.
func dnodeNeededError(t *meta.TrashedDatabase, n id.Host) *meta.Error {
	return meta.Errorf(errcode.Conflict,
		"dnode %d is needed for the dropped database %s, which is kept until %s: "+
			"wait, or if it is no longer needed, run PURGE DATABASE %s ID %d",
		n, t.Name, time.UnixMilli(t.Until).UTC().Format(time.RFC3339), t.Name, t.Dropped)
}

// acknowledgeRemovalAt acknowledges all automatic removals of dnodes at endPoint.
func acknowledgeRemovalAt(v *meta.View, endPoint string) {
	for i, d := range v.Dnodes {
		if d.EndPoint == endPoint && d.Removal == meta.RemovalUnacknowledged {
			v.Dnodes[i].Removal = meta.RemovalAcknowledged
		}
	}
}

// SetLabels replaces the labels of a dnode.
type SetLabels struct {
	Dnode      id.Host
	Labels     meta.Labels
	Configured bool `json:",omitzero"` // the labels come from the host's configuration file
}

// Check returns the error with which v would reject c, or nil. It does not modify v.
func (c SetLabels) Check(v *meta.View) error { return c.apply(v.Clone(), time.Time{}).Error() }

func (c SetLabels) apply(v *meta.View, _ time.Time) meta.Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	}

	after := v.Clone()
	d := mutableDnode(after, c.Dnode)
	d.Labels = c.Labels
	if c.Configured {
		d.Configured = c.Labels
	}
	markLearners(after)

	if err := cmp.Or(checkVoterHosts(v, after), checkSitesRemain(v, after)); err != nil {
		return RejectWith(err)
	}

	// Hosts that have joined without labels may already violate the rules. They are labeled one at a time.
	if err := checkLeaderHosts(after); err != nil && checkLeaderHosts(v) == nil {
		return RejectWith(err)
	}

	*v = *after
	return meta.Result{}
}
