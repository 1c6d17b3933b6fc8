package plan

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file chooses the hosts of new vgroups, and checks the hosts of a requested move. The mnode
// master calls these functions before it proposes a statement, because they depend on the disk
// space and memory limits that the hosts report, which are not replicated. Facts holds those reports.
// The functions modify neither the View nor the Facts.

// PlaceDatabase chooses the hosts of a new database among hosts, the result of Facts.AvailableHosts.
// places[i] lists the hosts of vgroup i. It fails if a host would exceed its limit on replicas,
// the configuration key supportVnodes.
func PlaceDatabase(c command.CreateDatabase, v *meta.View, f *Facts, hosts []id.Host) (places [][]id.Host, err error) {
	p := f.placer(v, hosts)
	places = make([][]id.Host, c.Options.Vgroups)
	for i := range places {
		if places[i], err = p.place(balance.Group{}, c.Options.Replica); err != nil {
			return nil, err
		}
	}

	for _, n := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(places...)))) {
		if err := f.checkVnodeShare(v, c.Owner, n, p.replicaCounts[n]); err != nil {
			return nil, err
		}
	}
	return places, nil
}

// vnodeShareRatio gives one account 7/8 of supportVnodes; see rate.WithinShare.
const vnodeShareRatio = 7

// checkVnodeShare returns an error if an account may not raise the replicas on host n to total. The
// databases of an account are those on which it has REPLICATE, which their creator gets.
func (f *Facts) checkVnodeShare(v *meta.View, account string, n id.Host, total int) error {
	u, known := v.User(account)
	limit := f.quota(n).MaxVnodes
	if !known || u.Super || limit == 0 {
		return nil
	}

	held := total - v.Vnodes(n)
	for _, g := range v.Vgroups("") {
		if _, there := g.MemberOnDnode(n); there && u.MayReplicate(g.Database) {
			held++
		}
	}

	if rate.WithinShare(held, limit-total, vnodeShareRatio) {
		return nil
	}
	return meta.Errorf(errcode.OutOfVnodes,
		"Vnodes exhausted: user %s would have %d vgroups on dnode %d, which exceeds its share of supportVnodes (%d): "+
			"use fewer VGROUPS, create the database as root, or raise supportVnodes", account, held, n, limit)
}

// PlaceSplit chooses the hosts of the new vgroups of a split, as if the old vgroups were gone. It
// fails if a host is not ready or lacks disk space or catalog memory. During a split, the database
// occupies twice its disk space.
//
// New vgroup i gets its tables from old vgroup i modulo the old count, and is assumed to get an equal
// share. In a split from 2 to 6 vgroups, old vgroup 0 with 9 GiB gives 3 GiB each to new vgroups 0, 2
// and 4. A host that gets two of them needs 1.5 * 6 GiB of free space, plus splitReserve.
func PlaceSplit(c command.SplitDatabase, v *meta.View, f *Facts, hosts []id.Host) ([][]id.Host, error) {
	db, _ := v.Database(c.Name)
	why := sealRisk(v, db) // set if one host failure during the split could block clients indefinitely
	for _, n := range v.EligibleHosts() {
		if !slices.Contains(hosts, n) { // its free space is unknown, and it would get no vgroup
			why = fmt.Sprintf("dnode %d is not ready, see SHOW DNODES", n)
		}
	}
	if why != "" {
		return nil, meta.Errorf(errcode.Conflict, "Conflict transaction not completed: %s cannot be split now: %s", c.Name, why)
	}

	p, splitFactor := f.placer(v, hosts), uint64(c.Vgroups/len(db.Groups))
	var shares []balance.Size
	for _, n := range db.Groups {
		old := f.balanceGroup(v, existingGroup(v, n))
		p.layout.Remove(old)
		shares = append(shares, balance.Size{Bytes: old.Bytes / splitFactor, WrittenPerSecond: old.WrittenPerSecond / splitFactor})
	}

	places, addedBytes := make([][]id.Host, c.Vgroups), map[id.Host]uint64{}
	for i := range places {
		share := shares[i%len(shares)]
		var err error
		if places[i], err = p.place(balance.Group{Size: share}, db.Options.Replica); err != nil {
			return nil, err
		}
		for _, n := range places[i] {
			addedBytes[n] += share.Bytes
		}
	}

	for _, n := range hosts {
		added, getsVgroup := addedBytes[n]
		need := added*3/2 + splitReserve(f.Hosts[n].Report.DiskPressure, p.replicaCounts[n]) // headroom for uneven tables and compaction
		if free := f.Hosts[n].Report.FreeBytes; getsVgroup && free > 0 && free < need {
			return nil, meta.Errorf(errcode.Conflict,
				"not enough disk space to split %s: dnode %d needs %d MiB for the new vgroups and has %d MiB free: "+
					"free up disk space there or add a host, then retry",
				c.Name, n, need>>20, free>>20)
		}
	}
	return places, f.checkSplitCatalog(db, places)
}

// splitReserve returns the disk space that a split must leave free on a host with this number of
// replicas. It exceeds the thresholds at which the host empties the trash and then rejects rows
// (node/disk/monitor.go).
func splitReserve(r DiskPressure, replicas int) uint64 {
	return max(r.ReserveBytes, 512<<20+uint64(replicas)*(64<<20))
}

// checkSplitCatalog refuses a split of db into places if a host cannot hold the tables of its
// new vgroups beside those of the old ones.
func (f *Facts) checkSplitCatalog(db meta.Database, places [][]id.Host) error {
	added, splitFactor := map[id.Host]int64{}, int64(len(places)/len(db.Groups))
	for i, hosts := range places {
		var oldBytes int64
		for n := range f.Hosts {
			oldBytes = max(oldBytes, f.quota(n).CatalogBytes[db.Groups[i%len(db.Groups)]])
		}
		for _, n := range hosts {
			added[n] += oldBytes / splitFactor
		}
	}

	for _, n := range slices.Sorted(maps.Keys(added)) {
		if q := f.quota(n); q.MaxCatalogBytes > 0 && q.CatalogTotal()+added[n] > q.MaxCatalogBytes {
			return meta.Errorf(errcode.CatalogFull,
				"not enough memory to split %s: "+
					"until the split ends dnode %d needs %d MiB for tables, and its catalogMemory is %d MiB: "+
					"raise catalogMemory, or add a host; see tnode help reference/limitations#limits-on-tables-and-vgroups",
				db.Name, n, (q.CatalogTotal()+added[n])>>20+1, q.MaxCatalogBytes>>20)
		}
	}
	return nil
}

// CheckMoveFeasible extends c.Check with the master's facts, so that a move that would be cancelled
// later is rejected immediately.
func CheckMoveFeasible(c command.MoveGroup, now time.Time, v *meta.View, f *Facts) error {
	if err := c.Check(v); err != nil {
		return err
	}

	g, _ := v.Group(c.Group)
	current := f.balanceGroup(v, g)
	for _, n := range c.Hosts {
		switch d, _ := v.Dnode(n); {
		case f.SilenceOf(now, d) > maxMissedReports*f.Interval || f.Hosts[n].Reason != "":
			return meta.Errorf(errcode.Conflict, "dnode %d is not ready: see SHOW DNODES", n)
		case slices.Contains(current.Hosts, n):
		case v.Drained(n):
			return meta.Errorf(errcode.Conflict, "dnode %d is drained: choose another dnode, or run tnode undrain %d", n, n)
		case f.disk(n).Full(current.Bytes):
			return meta.Errorf(errcode.Conflict,
				"with the %d MB of vgroup %d the disk of dnode %d would be more than %d%% full: choose another dnode",
				current.Bytes/1e6, g.ID, n, balance.FullPercent)
		}
	}

	if l := f.layout(v); l.Crowding(c.Hosts) > l.Crowding(current.Hosts) {
		return meta.Errorf(errcode.Conflict,
			"replicas of vgroup %d would share a rack or site and could be lost together: choose other dnodes, or correct their LABELS",
			g.ID)
	}
	return nil
}

// The master checks the limits of the hosts before it proposes new vgroups. Apply does not
// check them, and neither does the repair of a vgroup that has lost a replica.

// placer chooses the hosts of new vgroups within their supportVnodes.
type placer struct {
	facts         *Facts
	layout        *balance.Layout
	hosts         []id.Host       // available hosts
	replicaCounts map[id.Host]int // including those placed so far
}

func (f *Facts) placer(v *meta.View, hosts []id.Host) *placer {
	return &placer{facts: f, layout: f.layout(v), hosts: hosts, replicaCounts: v.ReplicaCounts()}
}

// place chooses the hosts of one vgroup. It skips full hosts, and fails if the vgroup would get
// fewer replicas because of that.
func (p *placer) place(g balance.Group, replicas int) ([]id.Host, error) {
	full := func(n id.Host) bool { return !p.facts.quota(n).allowsVnodes(p.replicaCounts[n] + 1) }
	belowLimit := slices.DeleteFunc(slices.Clone(p.hosts), full)
	if len(belowLimit) < min(replicas, len(p.hosts)) {
		n := p.hosts[slices.IndexFunc(p.hosts, full)]
		return nil, meta.Errorf(errcode.OutOfVnodes,
			"Vnodes exhausted: dnode %d would hold more than %d vgroups (supportVnodes), dropped databases included: "+
				"use fewer VGROUPS, PURGE a dropped database, add a host, or raise supportVnodes on that dnode; "+
				"see tnode help reference/limitations#limits-on-tables-and-vgroups",
			n, p.facts.quota(n).MaxVnodes)
	}

	chosen := p.layout.Place(g, replicas, candidates(belowLimit))
	for _, n := range chosen {
		p.replicaCounts[n]++
	}
	return chosen, nil
}

func (f *Facts) quota(n id.Host) Quota { return f.Hosts[n].Report.Quota }

// candidates returns hosts as candidates of equal rank.
func candidates(hosts []id.Host) []balance.Candidate {
	list := make([]balance.Candidate, len(hosts))
	for i, n := range hosts {
		list[i].ID = n
	}
	return list
}
