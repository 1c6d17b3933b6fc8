package mnode

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// checkEndPoint wants host:port; what the name means is the resolver's business.
func checkEndPoint(endPoint string) error {
	i := strings.LastIndexByte(endPoint, ':')
	if i < 1 || i == len(endPoint)-1 || len(endPoint) > maxEndPoint || strings.ContainsAny(endPoint, " \t\n\x00'\"") {
		return fail(CodeParameter, "Invalid parameters: end point %q, want host:port", endPoint)
	}
	return nil
}

func (c CreateDnode) apply(v *View, now time.Time) Result {
	if err := checkEndPoint(c.EndPoint); err != nil {
		return refuseWith(err)
	}
	proof, err := readProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return refuseWith(err)
	}
	if d, ok := v.DnodeAt(c.EndPoint); ok {
		if d.UUID.IsZero() && proof != "" && proof != d.Proof {
			v.dnode(d.ID).Proof = proof
			return Result{Number: uint64(d.ID)}
		}
		return refuse(CodeDnodeExists, "Dnode already exists: %s is dnode %d", c.EndPoint, d.ID)
	}
	if len(v.Dnodes) >= maxDnodes {
		return refuse(CodeOutOfDnodes, "too many dnodes: %d were created", len(v.Dnodes))
	}
	v.acknowledgeRemovalAt(c.EndPoint)
	d := Dnode{ID: v.NextDnode, EndPoint: c.EndPoint, Proof: proof, Created: now}
	v.NextDnode++
	v.Dnodes = append(v.Dnodes, d)
	return Result{Number: uint64(d.ID)}
}

func (c AdmitDnode) apply(v *View, _ time.Time) Result {
	if c.UUID.IsZero() {
		return refuse(CodeParameter, "Invalid parameters: a host without a directory")
	}
	if d, ok := v.DnodeOf(c.UUID); ok {
		switch {
		case d.Dropped:
			return refuse(CodeRefused, "dnode %d was %s", d.ID, d.whyDropped(c.EndPoint))
		case d.EndPoint != c.EndPoint:
			return refuse(CodeRefused, "this directory is dnode %d at %s", d.ID, d.EndPoint)
		}
		return Result{Number: uint64(d.ID)}
	}
	d, ok := v.DnodeAt(c.EndPoint)
	if !ok {
		return refuse(CodeNoDnode, "Dnode does not exist: type CREATE DNODE '%s'%s", c.EndPoint, Introduction(c.EndPoint, c.UUID))
	}
	if !d.UUID.IsZero() && !d.Restoring {
		return refuse(CodeRefused, "%s", v.GoneText(d, c.UUID))
	}
	if err := d.admits(c.UUID, c.Vouched); err != nil {
		return refuseWith(err)
	}
	p := v.dnode(d.ID)
	p.UUID, p.Proof, p.Restoring, p.OfflineSince = c.UUID, "", false, time.Time{}
	return Result{Number: uint64(d.ID)}
}

func (c MoveDnode) apply(v *View, _ time.Time) Result {
	if err := checkEndPoint(c.EndPoint); err != nil {
		return refuseWith(err)
	}
	d, ok := v.DnodeOf(c.UUID)
	if !ok || d.Dropped {
		return refuse(CodeNoDnode, "Dnode does not exist: no member has directory %s", c.UUID.Short())
	}
	// Two members never share an end point. Whoever had this one has moved, too:
	// until it says where, it gets the one that has become free.
	if other, taken := v.DnodeAt(c.EndPoint); taken {
		v.dnode(other.ID).EndPoint = d.EndPoint
	}
	v.dnode(d.ID).EndPoint = c.EndPoint
	return Result{Number: uint64(d.ID)}
}

func (c DropDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	if d.Removal == RemovalUnacknowledged && !c.Overdue {
		v.dnode(d.ID).Removal = RemovalAcknowledged
		return Result{Number: uint64(d.ID)}
	}
	if !ok || d.Dropped {
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	if err := v.dispensable(d); err != nil {
		return refuseWith(err)
	}
	if c.Overdue && !d.Dropping {
		v.dnode(d.ID).Removal = RemovalUnacknowledged
	}
	v.dnode(d.ID).Dropping = true
	return Result{Number: uint64(d.ID)}
}

// dispensable reports why the groups of the cluster could not do without a
// dnode: not only its own, those of others that leave need a place, too.
func (v *View) dispensable(d Dnode) (kept error) {
	all := v.holders()
	others := slices.DeleteFunc(slices.Clone(all), func(n id.Host) bool { return n == d.ID })
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.Dnode == d.ID })
		if g.State == Dropping || !here && len(others) == len(all) {
			continue
		}
		switch {
		case g.ID == id.Mnode && len(others) == 0:
			return fail(CodeMnodeMaster, "Cannot drop mnode which is leader: dnode %d is the only one", d.ID)
		case len(others) < v.wanted(g) && v.InTrash(g.ID):
			kept = v.trashedWith(g.ID).needs(d.ID)
		case len(others) < v.wanted(g) && here:
			return fail(CodeOutOfDnodes, "more dnodes are needed: a replica of vgroup %d on dnode %d has no place to go; if its directory is lost for good, keep the dnode and type RESTORE DNODE %d",
				g.ID, d.ID, d.ID)
		case len(others) < v.wanted(g):
			return fail(CodeOutOfDnodes, "more dnodes are needed: %d for vgroup %d, which is to leave another dnode that is being dropped", v.wanted(g), g.ID)
		}
	}
	return kept // last: nobody is to purge in vain
}

func (c RemoveDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	if !ok || d.Dropped || !d.Dropping {
		return refuse(CodeNoDnode, "Dnode does not exist: %d is not being dropped", c.Dnode)
	}
	if g, busy := v.groupOn(d.ID); busy {
		return refuse(CodeConflict, "dnode %d still holds a replica of group %d", d.ID, g)
	}
	p := v.dnode(d.ID)
	p.Dropped, p.Dropping, p.Restoring = true, false, false
	v.undrain(d.ID)
	return Result{Number: uint64(d.ID)}
}

func (c RestoreDnode) apply(v *View, _ time.Time) Result {
	d, ok := v.Dnode(c.Dnode)
	switch {
	case !ok || d.Dropped:
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	case d.Dropping:
		return refuse(CodeConflict, "dnode %d is being dropped: CREATE DNODE '%s' once it is gone", d.ID, d.EndPoint)
	case d.UUID.IsZero():
		return refuse(CodeConflict, "dnode %d has never reported, so there is nothing to restore: start tnode at %s", d.ID, d.EndPoint)
	}
	proof, err := readProof(c.Proof)
	if c.Proof != "" && err != nil { // the proof is optional
		return refuseWith(err)
	}
	p := v.dnode(d.ID)
	p.Restoring, p.Proof = true, proof
	return Result{Number: uint64(d.ID)}
}

func (c KeepDnode) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	v.dnode(c.Dnode).Restoring = false
	return Result{Number: uint64(c.Dnode)}
}

func (c MarkOffline) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	v.dnode(c.Dnode).OfflineSince = c.Since
	return Result{Number: uint64(c.Dnode)}
}

// restorable reports why the directory of a dnode can't be given up: it has a part of a
// database that nobody else has.
func (v *View) restorable(n id.Host) (kept *Error) {
	d, _ := v.Dnode(n)
	for _, g := range v.Groups {
		here := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.UUID == d.UUID && !m.Joining })
		elsewhere := slices.ContainsFunc(g.Data(), func(m Member) bool { return m.UUID != d.UUID && !m.Joining && !v.gone(m) })
		switch {
		case g.ID == id.Mnode || g.State != Formed || !here || elsewhere:
		case v.InTrash(g.ID):
			kept = v.trashedWith(g.ID).needs(n)
		default:
			return fail(CodeConflict, "dnode %d has the only copy of a part of database %s: find its directory and start it there. If it is lost, save the other vgroups with tnode backup --database %[2]s, run DROP DATABASE %[2]s and PURGE DATABASE %[2]s, then run this statement again",
				n, g.Database)
		}
	}
	return kept
}

// groupOn names a group that has any membership on a dnode.
func (v *View) groupOn(n id.Host) (id.Group, bool) {
	for _, g := range v.Groups {
		if _, ok := g.at(n); ok {
			return g.ID, true
		}
	}
	return 0, false
}

// Removal says whether the cluster has dropped a dnode by itself, after offlineThreshold
// (A27), and whether an operator has dealt with that. It stays with the tombstone, so every
// host raises the alarm, whoever is master.
//
//	none ── away for too long ──▶ unacknowledged ── DROP DNODE, or CREATE DNODE ──▶ acknowledged
//	                                                of its end point
type Removal uint8

// The numbers are part of the format.
const (
	RemovalNone Removal = iota // a member, or dropped by an operator
	RemovalUnacknowledged
	RemovalAcknowledged
)

// acknowledgeRemovalAt ends the alarm of the dnodes that were removed from an end point.
func (v *View) acknowledgeRemovalAt(endPoint string) {
	for i, d := range v.Dnodes {
		if d.EndPoint == endPoint && d.Removal == RemovalUnacknowledged {
			v.Dnodes[i].Removal = RemovalAcknowledged
		}
	}
}

// whyDropped tells a host that comes back at an end point what it was, and how it gets in again.
func (d Dnode) whyDropped(endPoint string) string {
	why := "dropped"
	if d.Removal != RemovalNone {
		why = "dropped after it had been away for longer than offlineThreshold"
	}
	return fmt.Sprintf("%s: to let it in as another one, stop it, move what is in its dataDir aside, start it and type CREATE DNODE '%s'", why, endPoint)
}

// Labels say where a dnode stands, so that the replicas of a group can be kept apart (M1).
type Labels struct {
	Site string `json:",omitempty"` // typed as dc
	Rack string `json:",omitempty"`
}

var labelForm = regexp.MustCompile(`^\s*(dc|rack)\s*=\s*([a-z0-9._-]{1,32})\s*$`)

// ParseLabels reads "rack=7,dc=b", in any case. Either may be missing, or both. Any other
// key is an *Error: mistyped, it would protect nothing.
func ParseLabels(text string) (Labels, error) {
	values := map[string]string{}
	for part := range strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return r == ',' }) {
		m := labelForm.FindStringSubmatch(part)
		if m == nil || values[m[1]] != "" {
			return Labels{}, fail(CodeParameter, "Invalid parameters: label %.40q: want 'rack=7,dc=b', each key once, with up to 32 letters, digits, dots and dashes", part)
		}
		values[m[1]] = m[2]
	}
	return Labels{Site: values["dc"], Rack: values["rack"]}, nil
}

// String is what ParseLabels reads.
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
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	v.dnode(c.Dnode).Labels = c.Labels
	return Result{}
}

// Drain is a machine that is taken out for maintenance. Zero: none is.
type Drain struct {
	Dnode id.Host `json:",omitzero"` // zero: the arbitrator
	Since time.Time
}

// Drained reports whether a dnode, or with zero the arbitrator, is taken out for
// maintenance.
func (v *View) Drained(n id.Host) bool { return v.Drain != Drain{} && v.Drain.Dnode == n }

// MachineName is what people call a dnode, or with zero the arbitrator.
func MachineName(n id.Host) string {
	if n == 0 {
		return "the arbitrator"
	}
	return fmt.Sprintf("dnode %d", n)
}

// Refusal is what whoever wants to take another machine out is told.
func (d Drain) Refusal() string {
	argument := "arbitrator"
	if d.Dnode != 0 {
		argument = fmt.Sprint(d.Dnode)
	}
	return fmt.Sprintf("%s has been drained since %s UTC, and only one machine may be out at a time: when the work on it is done, run tnode undrain %s",
		MachineName(d.Dnode), d.Since.UTC().Format(time.DateTime), argument)
}

type (
	// DrainMachine takes a dnode, or with zero the arbitrator, out for maintenance, unless
	// another machine is. It may be repeated.
	DrainMachine struct{ Dnode id.Host }

	// UndrainMachine ends that. It may be repeated, and leaves the drain of another machine alone.
	UndrainMachine struct{ Dnode id.Host }
)

func (c DrainMachine) apply(v *View, now time.Time) Result {
	switch err := v.checkMachine(c.Dnode); {
	case err != nil:
		return refuseWith(err)
	case v.Drain == Drain{}:
		v.Drain = Drain{Dnode: c.Dnode, Since: now}
	case !v.Drained(c.Dnode):
		return refuse(CodeConflict, "%s", v.Drain.Refusal())
	}
	return Result{Number: uint64(c.Dnode)}
}

func (c UndrainMachine) apply(v *View, _ time.Time) Result {
	if err := v.checkMachine(c.Dnode); err != nil {
		return refuseWith(err)
	}
	v.undrain(c.Dnode)
	return Result{Number: uint64(c.Dnode)}
}

func (v *View) undrain(n id.Host) {
	if v.Drained(n) {
		v.Drain = Drain{}
	}
}

// checkMachine refuses a machine that the cluster does not have.
func (v *View) checkMachine(n id.Host) error {
	switch d, known := v.Dnode(n); {
	case n == 0 && v.Arbitrator.EndPoint == "":
		return fail(CodeNoDnode, "this cluster has no arbitrator: SHOW DNODES lists its machines")
	case n != 0 && (!known || d.Dropped):
		return fail(CodeNoDnode, "Dnode does not exist: %d", n)
	}
	return nil
}
