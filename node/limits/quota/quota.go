// Package quota keeps a host from running out of memory because clients create too many tables or
// databases. Two settings limit them, and each raises an alarm at 80%:
//
//   - catalogMemory limits the catalog: the memory for the table definitions of all local replicas,
//     including those in the trash. [Quota.Reserve] refuses a statement that would exceed it.
//   - supportVnodes limits the number of local replicas. This package only reports that limit.
//
// Statements reserve catalog memory from their own goroutines, after refreshing any outdated
// estimates of the other hosts' catalogs. catalogQuota.mu guards both.
package quota

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

const (
	// catalogDivisor gives the catalog an eighth of the usable memory by default. The garbage
	// collector lets the heap grow to twice its live size, so an eighth costs a quarter.
	catalogDivisor = 8
	// catalogShareRatio gives one of several databases 15/16 of catalogMemory; see rate.WithinShare.
	catalogShareRatio = 15
	// changeLogDivisor lets the change log exceed catalogMemory by an eighth. It needs a table to record a change of an
	// existing one, which must remain possible at the limit.
	changeLogDivisor = 8
	// memoryPerVnode is the usable memory that the default of supportVnodes requires for each
	// replica. An idle replica takes about 0.4 MiB; a busy one also needs buffers.
	memoryPerVnode = 8 << 20

	minCatalogBytes                    = 1 << 20
	minDefaultVnodes, maxDefaultVnodes = 64, 4096

	// quotaAlarmPercent is the use of a limit that raises an alarm.
	quotaAlarmPercent = 80
	// quotaInterval is how long an estimate of the other hosts' catalogs is used.
	quotaInterval = 250 * time.Millisecond
)

const catalogRemedy = "DROP and PURGE tables or databases, or raise catalogMemory on that host; " +
	"see tnode help reference/limitations#limits-on-tables-and-vgroups"

// quotaLimits returns the configured limits, or their defaults for the given usable memory.
func quotaLimits(c conf.Config, usable int64) plan.Quota {
	q := plan.Quota{MaxVnodes: c.SupportVnodes, MaxCatalogBytes: int64(c.CatalogMemory)}
	if q.MaxVnodes == 0 {
		q.MaxVnodes = int(min(max(usable/memoryPerVnode, minDefaultVnodes), maxDefaultVnodes))
	}
	if q.MaxCatalogBytes == 0 {
		q.MaxCatalogBytes = usable / catalogDivisor
	}
	q.MaxCatalogBytes = max(q.MaxCatalogBytes, minCatalogBytes)
	return q
}

// catalogQuota admits statements that grow the catalog. A statement must fit on every host that
// has a replica of its vgroup, because a follower cannot refuse what the leader has proposed.
//
// The reports of other hosts are seconds old, and a writer adds hundreds of megabytes in that
// time. But a vgroup has the same catalog on all replicas. So another host's catalog is estimated
// as this host's current one plus an offset for the vgroups that only one of the two has.
//
// Reservations are local. Hosts that admit statements at the same moment can together exceed a
// limit by the size of the other hosts' statements in flight.
type catalogQuota struct {
	limit int64        // this host's catalogMemory, in bytes
	used  func() int64 // this host's catalog now
	// reportDelay is how long a change on another host takes to show in its report.
	reportDelay time.Duration

	refreshed struct {
		sync.Mutex // held during a refresh, and locked before mu
		at         time.Time
	}

	mu       sync.Mutex
	peers    map[id.Host]peerCatalog
	reserved map[id.Host]int64 // bytes that statements in flight will add on each host
}

// peerCatalog describes the catalog of another host, in bytes. Its estimated size is this host's
// catalog size plus offset, and must stay within limit.
type peerCatalog struct{ limit, offset int64 }

// update derives the offsets from the reports of the hosts. own is this host's catalog by vgroup.
//
// For example, this host has vgroups of 10 and 5 MiB. A peer has the first, and another of 20 MiB.
// Its offset is (10+20) - (10+5) = 15 MiB, which stays correct while the shared vgroup grows.
func (q *catalogQuota) update(groups []meta.Group, own map[id.Group]int64, reports map[id.Host]plan.Quota) {
	sums := map[id.Host]int64{}
	for _, g := range groups {
		for _, m := range g.DataMembers() {
			if bytes, ok := own[g.ID]; ok {
				sums[m.Dnode] += bytes
			} else {
				sums[m.Dnode] += reports[m.Dnode].CatalogBytes[g.ID]
			}
		}
	}
	peers, total := map[id.Host]peerCatalog{}, plan.Quota{CatalogBytes: own}.CatalogTotal()
	for n, r := range reports {
		if r.MaxCatalogBytes > 0 {
			peers[n] = peerCatalog{limit: r.MaxCatalogBytes, offset: sums[n] - total}
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.peers = peers
}

// reserve sets bytes aside on each replica of the groups, until release is called. It returns
// a fault.ErrCatalogFull if a host would exceed its limit.
func (q *catalogQuota) reserve(self id.Host, groups []meta.Group, bytes int64, isChangeLog bool) (release func(), err error) {
	// The bytes that each host needs: for groups that this host has too, and for the other groups.
	shared, unshared := map[id.Host]int64{}, map[id.Host]int64{}
	for _, g := range groups {
		members, need := g.DataMembers(), unshared
		if slices.ContainsFunc(members, func(m meta.Member) bool { return m.Dnode == self }) {
			need = shared
		}
		for _, m := range members {
			need[m.Dnode] += bytes
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	for _, need := range []map[id.Host]int64{shared, unshared} {
		for n := range need {
			if err := q.checkLocked(self, n, shared[n]+unshared[n], isChangeLog); err != nil {
				return nil, err
			}
		}
	}

	q.addLocked(shared, 1)
	q.addLocked(unshared, 1)
	return func() {
		q.release(shared)
		if len(unshared) > 0 { // only a later report shows that growth
			time.AfterFunc(q.reportDelay, func() { q.release(unshared) })
		}
	}, nil
}

// checkLocked returns an error if need more bytes do not fit on host n. Another host that has not
// reported a limit passes.
func (q *catalogQuota) checkLocked(self, n id.Host, need int64, isChangeLog bool) error {
	used, limit := q.usageLocked(self, n)
	allowed := limit
	if isChangeLog {
		allowed += limit / changeLogDivisor
	}
	if limit > 0 && used+need > allowed {
		return fmt.Errorf("%w: dnode %d uses %.1f MiB of its %d MiB (catalogMemory), and the statement needs %d KiB more: %s",
			fault.ErrCatalogFull, n, float64(used)/(1<<20), limit>>20, need>>10+1, catalogRemedy)
	}
	return nil
}

// usageLocked returns the used and reserved bytes of host n, and its limit, which is zero if unknown.
func (q *catalogQuota) usageLocked(self, n id.Host) (used, limit int64) {
	p := q.peers[n]
	if n == self {
		p = peerCatalog{limit: q.limit}
	}
	return max(0, q.used()+p.offset) + q.reserved[n], p.limit
}

// fullest returns the host of the groups that has the fewest free bytes, or zeros if no limit is known.
func (q *catalogQuota) fullest(self id.Host, groups []meta.Group) (host id.Host, free, limit int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, g := range groups {
		for _, m := range g.DataMembers() {
			used, hostLimit := q.usageLocked(self, m.Dnode)
			fuller := host == 0 || hostLimit-used < free
			if hostLimit > 0 && fuller {
				host, limit = m.Dnode, hostLimit
				free = limit - used
			}
		}
	}
	return host, free, limit
}

func (q *catalogQuota) addLocked(need map[id.Host]int64, sign int64) {
	for n, bytes := range need {
		q.reserved[n] += sign * bytes
	}
}

func (q *catalogQuota) release(need map[id.Host]int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addLocked(need, -1)
}

// quotaFindings returns the alarm of a host with this catalog size and number of replicas, if it has one.
func quotaFindings(host string, limits plan.Quota, catalogBytes int64, vnodes int) []alarm.Finding {
	var uses []string
	if catalogBytes*100 >= limits.MaxCatalogBytes*quotaAlarmPercent {
		uses = append(uses, fmt.Sprintf("its tables use at least %d%% of catalogMemory (%d MiB)",
			quotaAlarmPercent, limits.MaxCatalogBytes>>20))
	}
	if vnodes*100 >= limits.MaxVnodes*quotaAlarmPercent {
		uses = append(uses, fmt.Sprintf("its vgroups use at least %d%% of supportVnodes (%d)", quotaAlarmPercent, limits.MaxVnodes))
	}
	if len(uses) == 0 {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.CatalogNearlyFull, Object: host, Description: strings.Join(uses, ", and ") + "; at the limit new ones are refused",
		Action: "DROP and PURGE tables or databases, or raise that limit on that host; " +
			"see tnode help reference/limitations#limits-on-tables-and-vgroups",
	}}
}

// Host is the interface to the host that has the Quota.
type Host interface {
	View() *meta.View
	Dnode() id.Host
	// Quotas returns the last Report of each host.
	Quotas() map[id.Host]plan.Quota
	Vnodes() []*vnode.Vnode
}

// Quota holds the limits of one host, and enforces them. It is safe for concurrent use.
type Quota struct {
	host    Host
	limits  plan.Quota
	catalog *catalogQuota
}

// New returns the Quota of a host that may use usableBytes of memory. catalogBytes returns the
// current size of its catalog.
func New(c conf.Config, usableBytes int64, h Host, catalogBytes func() int64) *Quota {
	limits := quotaLimits(c, usableBytes)
	return &Quota{host: h, limits: limits, catalog: &catalogQuota{
		limit: limits.MaxCatalogBytes, used: catalogBytes, reserved: map[id.Host]int64{},
		reportDelay: 2*conf.StatusInterval + quotaInterval, // to the mnode master, and from there to this host
	}}
}

// Reserve reserves bytes in the catalog of a vgroup, or of every vgroup of its database,
// until release is called. It returns a fault.ErrCatalogFull if they do not fit.
func (q *Quota) Reserve(group id.Group, bytes int64, allGroups bool) (release func(), err error) {
	view := q.host.View()
	g, ok := view.Group(group)
	groups := []meta.Group{g}
	if ok && allGroups {
		groups = view.Vgroups(g.Database)
	}
	q.refresh()
	isChangeLog := view.IsChangeLog(g.Database)
	release, err = q.catalog.reserve(q.host.Dnode(), groups, bytes, isChangeLog)
	if err != nil || isChangeLog {
		return release, err
	}
	if err := q.checkCatalogShare(view, g.Database, groups); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// checkCatalogShare returns an error if a database leaves the others too little catalog memory on a
// host of the groups. Tables have no owner, so the database stands for the accounts that write to it.
func (q *Quota) checkCatalogShare(view *meta.View, database string, groups []meta.Group) error {
	host, free, limit := q.catalog.fullest(q.host.Dnode(), groups)
	databases := len(view.Databases)
	if _, hasLog := view.ChangeLog(); hasLog { // it needs no share
		databases--
	}
	if databases < 2 || rate.WithinShare(limit-free, free, catalogShareRatio) {
		return nil
	}
	own, reported := q.Report().CatalogBytes, q.host.Quotas()[host].CatalogBytes
	var held int64
	for _, g := range view.Vgroups(database) {
		if _, there := g.MemberOnDnode(host); there {
			held += cmp.Or(own[g.ID], reported[g.ID])
		}
	}
	if rate.WithinShare(held, free, catalogShareRatio) {
		return nil
	}
	return fmt.Errorf("%w: database %s uses %.1f MiB of the %d MiB (catalogMemory) of dnode %d, "+
		"and the rest is kept for other databases: %s",
		fault.ErrCatalogFull, database, float64(held)/(1<<20), limit>>20, host, catalogRemedy)
}

// Report returns the limits of this host, and the catalog size of each of its replicas.
func (q *Quota) Report() plan.Quota {
	vnodes := q.host.Vnodes()
	report := q.limits
	report.CatalogBytes = make(map[id.Group]int64, len(vnodes))
	for _, v := range vnodes {
		report.CatalogBytes[v.Group()] = v.CatalogBytes()
	}
	return report
}

// refresh updates the estimates of the other hosts' catalogs if they are older than quotaInterval.
func (q *Quota) refresh() {
	last := &q.catalog.refreshed
	last.Lock()
	defer last.Unlock()
	if time.Since(last.at) >= quotaInterval {
		last.at = time.Now()
		q.catalog.update(q.host.View().Groups, q.Report().CatalogBytes, q.host.Quotas())
	}
}

// Findings returns the limits that the named host has nearly reached.
func (q *Quota) Findings(host string) []alarm.Finding {
	return quotaFindings(host, q.limits, q.CatalogBytes(), q.Vnodes())
}

// Limits returns the most replicas and catalog memory that this host accepts.
func (q *Quota) Limits() plan.Quota { return q.limits }

// CatalogBytes returns the current size of this host's catalog.
func (q *Quota) CatalogBytes() int64 { return q.catalog.used() }

// Vnodes returns the number of replicas that the metadata places on this host.
func (q *Quota) Vnodes() int { return q.host.View().Vnodes(q.host.Dnode()) }
