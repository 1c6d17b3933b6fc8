package pipes

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file carries the health of a site to its hub, within the requests that its streams make anyway.
// The hub keeps the last report of each site in memory. A site is an account together with a source cluster.
// It is not trusted: only the hub's own alarm codes and a short version reach people and metrics.

const (
	maxSiteAlarms = 16
	unknownCode   = "UNKNOWN" // stands for the codes of a newer release, and counts as a warning
)

var validVersion = regexp.MustCompile(`^[\w.+~-]{1,40}$`)

// healthFor returns the report for the sink of p, or nil if that is no hub. It omits the outages of p itself.
// The hub sees those, and the first request after one would report it until the next contact.
// It also omits DEFAULT_PASSWORD, which the hub's metrics would reveal to every other site, and an
// effect whose cause may follow within seconds, because the hub would send an alert for each.
func healthFor(p meta.Pipe, raised []alarm.Alarm) *replication.Health {
	if !p.NoRemovals {
		return nil
	}
	h := &replication.Health{Version: version.Build()}
	for _, a := range alarm.WithoutEffects(raised) {
		isOutage := a.Code == alarm.PipeStopped || a.Code == alarm.PipeInterrupted || a.Code == alarm.RunwayLow
		ownOutage := isOutage && a.Object == "pipe "+p.Name
		omitted := ownOutage || a.Code == alarm.DefaultPassword || a.AwaitsCause(time.Now())
		if a.Level >= alarm.Warning && !omitted {
			h.Alarms = append(h.Alarms, string(a.Code))
		}
	}
	h.Alarms = slices.Compact(h.Alarms)
	return h
}

// checkedHealth returns the valid part of a site's report.
func checkedHealth(h *replication.Health, now time.Time) client.SiteHealth {
	out := client.SiteHealth{At: now, Version: "unknown", Level: "ok"}
	if validVersion.MatchString(h.Version) {
		out.Version = h.Version
	}
	for _, code := range h.Alarms[:min(len(h.Alarms), maxSiteAlarms)] {
		if alarm.Code(code).Level() == 0 {
			code = unknownCode
		}
		if !slices.Contains(out.Alarms, code) {
			out.Alarms = append(out.Alarms, code)
		}
	}
	slices.SortStableFunc(out.Alarms, func(a, b string) int { return cmp.Compare(levelOf(b), levelOf(a)) })
	if len(out.Alarms) > 0 {
		out.Level = levelOf(out.Alarms[0]).String()
	}
	return out
}

func levelOf(code string) alarm.Level { return max(alarm.Code(code).Level(), alarm.Warning) }

// compareHealth orders reports by their level, and then by their time.
func compareHealth(a, b client.SiteHealth) int {
	order := []string{alarm.Warning.String(), alarm.Critical.String()}
	return cmp.Or(cmp.Compare(slices.Index(order, a.Level), slices.Index(order, b.Level)), a.At.Compare(b.At))
}

// site identifies the sender of c.Health. A sender can claim any cluster ID, but only its own account.
func (c contact) site() string {
	if c.Account == "" {
		return "database " + c.Database
	}
	return fmt.Sprint(cmp.Or(c.Cluster, c.Stream.Source), " ", c.Account)
}

// shareHealth replaces the reports that each database has received with the newest reports of the same sites.
// An idle database would otherwise show an alarm that has ended until its next contact, half an hour later.
// A site that has missed a contact while the database had others counts as replaced, and is left out.
func shareHealth(view *meta.View, records map[string]*sourceRecords) {
	newest := map[string]client.SiteHealth{}
	for _, x := range records {
		for _, h := range append(slices.Clip(x.health), x.shown) {
			if h.At.After(newest[h.Site].At) {
				newest[h.Site] = h
			}
		}
	}

	for name, x := range records {
		db, _ := view.Database(name)
		isReplaced := func(h client.SiteHealth) bool { return h.At.IsZero() || x.lastContact.Sub(h.At) >= connectedFor(db) }
		x.health = slices.DeleteFunc(x.health, isReplaced)
		if len(x.health) == 0 && !isReplaced(x.shown) { // the host that received the reports has failed
			x.health = append(x.health, x.shown)
		}
		for i, h := range x.health {
			x.health[i] = newest[h.Site]
		}
	}
}

// healthFindings returns a finding for each code of each site of the listed databases, so that an old alarm does not hide
// a new one. The object names the site's oldest database, and therefore stays the same when the site adds another.
func (s clusterStatus) healthFindings(listed []client.IncomingDatabase) (found []alarm.Finding) {
	s.previous = listed
	records, done := s.sourceRecords(), map[string]bool{}
	byAge := func(a, b meta.Database) int { return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.Name, b.Name)) }

	for _, db := range slices.SortedFunc(slices.Values(s.view.Databases), byAge) {
		isListed := slices.ContainsFunc(listed, func(row client.IncomingDatabase) bool { return row.Database == db.Name })
		if !isListed || records[db.Name] == nil {
			continue
		}
		for _, h := range records[db.Name].health {
			if !done[h.Site] {
				done[h.Site] = true
				found = append(found, reportedFindings(db.Name, h.Alarms)...)
			}
		}
	}
	return found
}

// reportedFindings returns the hub's findings for the codes that the site of a database has reported.
func reportedFindings(database string, codes []string) (found []alarm.Finding) {
	for _, code := range codes {
		f := alarm.Finding{
			Code: alarm.SiteWarning, Object: "database " + database + " (" + code + ")",
			Description: "its site has reported the alarm " + code,
			Action:      "run tnode status at the site for the cause and the remedy; SHOW REPLICATION SITES has its last contact",
		}
		if levelOf(code) == alarm.Critical {
			f.Code = alarm.SiteCritical
		}
		found = append(found, f)
	}
	return found
}
