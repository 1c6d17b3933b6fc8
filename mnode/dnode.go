package mnode

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file applies the commands about dnodes: first their life cycle, then labels and drains.
//
//	CreateDnode ──▶ created ── AdmitDnode ──▶ joined ── DropDnode ──▶ dropping
//	                                                                     │ RemoveDnode
//	                                                                     ▼
//	                                                                 tombstone
//
// A "directory" is a host's identity: the UUID of its data directory. AdmitDnode binds one to a
// dnode, and replaces it only after RestoreDnode. Dnode IDs are never reused.

// checkEndPoint checks that endPoint has the form host:port. It does not resolve the name.
func checkEndPoint(endPoint string) error {
	i := strings.LastIndexByte(endPoint, ':')
	if i < 1 || i == len(endPoint)-1 || len(endPoint) > maxEndPoint || strings.ContainsAny(endPoint, " \t\n\x00'\"") {
		return fail(CodeParameter, "Invalid parameters: endpoint %q, want host:port", endPoint)
	}
	return nil
}

func (c CreateDnode) apply(v *View, now time.Time) Result {
	if err := checkEndPoint(c.EndPoint); err != nil {
		return rejectWith(err)
	}
	proof, err := parseProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return rejectWith(err)
	}
	if d, ok := v.DnodeAt(c.EndPoint); ok {
		if d.UUID.IsZero() && proof != "" && proof != d.Proof {
			mutableDnode(v, d.ID).Proof = proof
			return Result{Number: uint64(d.ID)}
		}
		return reject(CodeDnodeExists, "Dnode already exists: %s is dnode %d", c.EndPoint, d.ID)
	}
	if len(v.Dnodes) >= maxDnodes {
		return reject(CodeOutOfDnodes, "too many dnodes: %d were created", len(v.Dnodes))
	}
	acknowledgeRemovalAt(v, c.EndPoint)
	d := Dnode{ID: v.NextDnode, EndPoint: c.EndPoint, Proof: proof, Created: now}
	v.NextDnode++
	v.Dnodes = append(v.Dnodes, d)
	return Result{Number: uint64(d.ID)}
}

func (c AdmitDnode) apply(v *View, _ time.Time) Result {
	if c.UUID.IsZero() {
		return reject(CodeParameter, "Invalid parameters: the host has no directory ID")
	}
	if d, ok := v.DnodeOf(c.UUID); ok {
		switch {
		case d.Dropped:
			return reject(CodeRefused, "dnode %d was %s", d.ID, d.droppedMessage(c.EndPoint))
		case d.EndPoint != c.EndPoint:
			return reject(CodeRefused, "this directory is dnode %d at %s", d.ID, d.EndPoint)
		}
		return Result{Number: uint64(d.ID)}
	}
	d, ok := v.DnodeAt(c.EndPoint)
	if !ok {
		return reject(CodeNoDnode, "Dnode does not exist: run CREATE DNODE '%s'%s", c.EndPoint, ProofClause(c.EndPoint, c.UUID))
	}
	if !d.UUID.IsZero() && !d.Restoring {
		return reject(CodeRefused, "%s", v.MissingDirectoryMessage(d, c.UUID))
	}
	if err := checkAdmission(d, c.UUID, c.Vouched); err != nil {
		return rejectWith(err)
	}
	p := mutableDnode(v, d.ID)
	p.UUID, p.Proof, p.Restoring, p.OfflineSince = c.UUID, "", false, time.Time{}
	return Result{Number: uint64(d.ID)}
}

// Check returns the error with which v would reject c, or nil. It does not modify v.
func (c AdmitDnode) Check(v *View) *Error { return c.apply(v.clone(), time.Time{}).Err }

func (c MoveDnode) apply(v *View, _ time.Time) Result {
	if err := checkEndPoint(c.EndPoint); err != nil {
		return rejectWith(err)
	}
	d, ok := v.DnodeOf(c.UUID)
	if !ok || d.Dropped {
		return reject(CodeNoDnode, "Dnode does not exist: no member has directory %s", c.UUID.Short())
	}
	// Two members never share an end point. The previous holder of this one must have moved too,
	// so it gets the vacated end point until it reports its new one.
	if other, taken := v.DnodeAt(c.EndPoint); taken {
		mutableDnode(v, other.ID).EndPoint = d.EndPoint
	}
	mutableDnode(v, d.ID).EndPoint = c.EndPoint
	return Result{Number: uint64(d.ID)}
}

func (c DropDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	if d.Removal == RemovalUnacknowledged && !c.Overdue {
		mutableDnode(v, d.ID).Removal = RemovalAcknowledged
		return Result{Number: uint64(d.ID)}
	}
	if !ok || d.Dropped {
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	if err := checkDroppable(v, d); err != nil {
		return rejectWith(err)
	}
	if c.Overdue && !d.Dropping {
		mutableDnode(v, d.ID).Removal = RemovalUnacknowledged
	}
	mutableDnode(v, d.ID).Dropping = true
	return Result{Number: uint64(d.ID)}
}

// checkDroppable returns an error if too few hosts would remain without d. It considers all groups,
// because the replicas of other dnodes that are being dropped also need a host.
func checkDroppable(v *View, d Dnode) (trashErr error) {
	all := v.eligibleHosts()
	others := slices.DeleteFunc(slices.Clone(all), func(n id.Host) bool { return n == d.ID })
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.Dnode == d.ID })
		if g.State == Dropping || !here && len(others) == len(all) {
			continue
		}
		switch {
		case g.ID == id.Mnode && len(others) == 0:
			return fail(CodeMnodeMaster, "Cannot drop mnode which is leader: dnode %d is the only one", d.ID)
		case len(others) < v.desiredReplicas(g) && v.InTrash(g.ID):
			trashErr = dnodeNeededError(v.trashedWith(g.ID), d.ID)
		case len(others) < v.desiredReplicas(g) && here:
			return fail(CodeOutOfDnodes, "more dnodes are needed: a replica of vgroup %d on dnode %d cannot be moved to another host; if its directory is permanently lost, keep the dnode and run RESTORE DNODE %d",
				g.ID, d.ID, d.ID)
		case len(others) < v.desiredReplicas(g):
			return fail(CodeOutOfDnodes, "more dnodes are needed: %d for vgroup %d, which must move off another dnode that is being dropped", v.desiredReplicas(g), g.ID)
		}
	}
	return trashErr // reported last, so that the operator purges only if that suffices
}

func (c RemoveDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	if !ok || d.Dropped || !d.Dropping {
		return reject(CodeNoDnode, "Dnode does not exist: %d is not being dropped", c.Dnode)
	}
	if g, busy := v.groupOn(d.ID); busy {
		return reject(CodeConflict, "dnode %d still holds a replica of group %d", d.ID, g)
	}
	p := mutableDnode(v, d.ID)
	p.Dropped, p.Dropping, p.Restoring = true, false, false
	undrain(v, d.ID)
	return Result{Number: uint64(d.ID)}
}

func (c RestoreDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	switch {
	case !ok || d.Dropped:
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	case d.Dropping:
		return reject(CodeConflict, "dnode %d is being dropped: run CREATE DNODE '%s' after the drop has finished", d.ID, d.EndPoint)
	case d.UUID.IsZero():
		return reject(CodeConflict, "dnode %d has never reported, so there is nothing to restore: start tnode at %s", d.ID, d.EndPoint)
	}
	proof, err := parseProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return rejectWith(err)
	}
	p := mutableDnode(v, d.ID)
	p.Restoring, p.Proof = true, proof
	return Result{Number: uint64(d.ID)}
}

func (c KeepDnode) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	mutableDnode(v, c.Dnode).Restoring = false
	return Result{Number: uint64(c.Dnode)}
}

func (c MarkOffline) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	mutableDnode(v, c.Dnode).OfflineSince = c.Since
	return Result{Number: uint64(c.Dnode)}
}

// checkRestorable returns an error if the directory of dnode n cannot be abandoned because it
// holds the only replica of a vgroup.
func checkRestorable(v *View, n id.Host) (trashErr *Error) {
	d, _ := v.Dnode(n)
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.UUID == d.UUID && !m.Joining })
		elsewhere := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.UUID != d.UUID && !m.Joining && !v.directoryLost(m) })
		switch {
		case g.ID == id.Mnode || g.State != Formed || !here || elsewhere:
		case v.InTrash(g.ID):
			trashErr = dnodeNeededError(v.trashedWith(g.ID), n)
		default:
			return fail(CodeConflict, "dnode %d has the only copy of a part of database %s: find its directory and start it there. If it is lost, save the other vgroups with tnode backup --database %[2]s, run DROP DATABASE %[2]s and PURGE DATABASE %[2]s, then run this statement again",
				n, g.Database)
		}
	}
	return trashErr
}

// groupOn returns a group that has a member on dnode n.
func (v *View) groupOn(n id.Host) (id.Group, bool) {
	for _, g := range v.Groups {
		if _, ok := g.memberOnDnode(n); ok {
			return g.ID, true
		}
	}
	return 0, false
}

// Removal records whether a dnode was dropped automatically after offlineThreshold, and
// whether an operator has acknowledged that. It is stored in the tombstone, so every host raises
// the alarm, even after the master changes.
//
//	none ── offline too long ──▶ unacknowledged ── DROP DNODE, or CREATE DNODE ──▶ acknowledged
//	                                               of its end point
type Removal uint8

// The numbers are part of the format.
const (
	RemovalNone Removal = iota // a member, or dropped by an operator
	RemovalUnacknowledged
	RemovalAcknowledged
)

// acknowledgeRemovalAt acknowledges all automatic removals of dnodes at endPoint.
func acknowledgeRemovalAt(v *View, endPoint string) {
	for i, d := range v.Dnodes {
		if d.EndPoint == endPoint && d.Removal == RemovalUnacknowledged {
			v.Dnodes[i].Removal = RemovalAcknowledged
		}
	}
}

// droppedMessage returns the message for a dropped host that reconnects from endPoint: the reason for
// the drop and the steps to rejoin.
func (d Dnode) droppedMessage(endPoint string) string {
	why := "dropped"
	if d.Removal != RemovalNone {
		why = "dropped after being offline for longer than offlineThreshold"
	}
	return fmt.Sprintf("%s: to add it as a new dnode, stop it, move the contents of its dataDir aside, start it and run CREATE DNODE '%s'", why, endPoint)
}

// Labels give the location of a dnode, so that the replicas of a group can be placed in separate
// failure domains (M1).
type Labels struct {
	Site string `json:",omitempty"` // the label "dc"
	Rack string `json:",omitempty"`
}

var labelPattern = regexp.MustCompile(`^\s*(dc|rack)\s*=\s*([a-z0-9._-]{1,32})\s*$`)

// ParseLabels parses a case-insensitive list such as "rack=7,dc=b". Both keys are optional. Any
// other key yields an *Error, because a mistyped label would give no protection.
func ParseLabels(text string) (Labels, error) {
	values := map[string]string{}
	for part := range strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return r == ',' }) {
		m := labelPattern.FindStringSubmatch(part)
		if m == nil || values[m[1]] != "" {
			return Labels{}, fail(CodeParameter, "Invalid parameters: label %.40q: want 'rack=7,dc=b', each key once, with up to 32 letters, digits, dots and dashes", part)
		}
		values[m[1]] = m[2]
	}
	return Labels{Site: values["dc"], Rack: values["rack"]}, nil
}

// String returns l in the format that ParseLabels accepts.
func (l Labels) String() string {
	var parts []string
	if l.Rack != "" {
		parts = append(parts, "rack="+l.Rack)
	}
	if l.Site != "" {
		parts = append(parts, "dc="+l.Site)
	}
	return strings.Join(parts, ",")
}

// SetLabels replaces the labels of a dnode.
type SetLabels struct {
	Dnode  id.Host
	Labels Labels
}

func (c SetLabels) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return reject(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	mutableDnode(v, c.Dnode).Labels = c.Labels
	return Result{}
}

// Drain identifies a machine that is out of service for maintenance. The zero value means none.
type Drain struct {
	Dnode id.Host `json:",omitzero"` // zero: the arbitrator
	Since time.Time
}

// Drained reports whether dnode n, or the arbitrator if n is zero, is drained.
func (v *View) Drained(n id.Host) bool { return v.Drain != Drain{} && v.Drain.Dnode == n }

// MachineName returns the display name of dnode n, or of the arbitrator if n is zero.
func MachineName(n id.Host) string {
	if n == 0 {
		return "the arbitrator"
	}
	return fmt.Sprintf("dnode %d", n)
}

// ConflictMessage returns the error message for an attempt to drain a second machine.
func (d Drain) ConflictMessage() string {
	argument := "arbitrator"
	if d.Dnode != 0 {
		argument = fmt.Sprint(d.Dnode)
	}
	return fmt.Sprintf("%s has been drained since %s UTC, and only one machine can be drained at a time: when its maintenance is done, run tnode undrain %s",
		MachineName(d.Dnode), d.Since.UTC().Format(time.DateTime), argument)
}

type (
	// DrainMachine drains a dnode, or the arbitrator if Dnode is zero. It is idempotent, and
	// fails if another machine is drained.
	DrainMachine struct{ Dnode id.Host }

	// UndrainMachine ends a drain. It is idempotent and does not affect other machines.
	UndrainMachine struct{ Dnode id.Host }
)

func (c DrainMachine) apply(v *View, now time.Time) Result {
	switch err := checkMachine(v, c.Dnode); {
	case err != nil:
		return rejectWith(err)
	case v.Drain == Drain{}:
		v.Drain = Drain{Dnode: c.Dnode, Since: now}
	case !v.Drained(c.Dnode):
		return reject(CodeConflict, "%s", v.Drain.ConflictMessage())
	}
	return Result{Number: uint64(c.Dnode)}
}

func (c UndrainMachine) apply(v *View, _ time.Time) Result {
	if err := checkMachine(v, c.Dnode); err != nil {
		return rejectWith(err)
	}
	undrain(v, c.Dnode)
	return Result{Number: uint64(c.Dnode)}
}

func undrain(v *View, n id.Host) {
	if v.Drained(n) {
		v.Drain = Drain{}
	}
}

// checkMachine returns an error if the cluster has no dnode n, or no arbitrator if n is zero.
func checkMachine(v *View, n id.Host) error {
	switch d, known := v.Dnode(n); {
	case n == 0 && v.Arbitrator.EndPoint == "":
		return fail(CodeNoDnode, "this cluster has no arbitrator: SHOW DNODES lists its machines")
	case n != 0 && (!known || d.Dropped):
		return fail(CodeNoDnode, "Dnode does not exist: %d", n)
	}
	return nil
}
