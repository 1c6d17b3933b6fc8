package pipes

import (
	"cmp"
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
// The hub keeps the last report in memory. A site is not trusted: only the hub's own alarm codes and a
// short version reach people and metrics.

const (
	maxSiteAlarms = 16
	unknownCode   = "UNKNOWN" // stands for the codes of a newer release, and counts as a warning
)

var validVersion = regexp.MustCompile(`^[\w.+~-]{1,40}$`)

// healthFor returns the report for the sink of p, or nil if that is no hub. It omits the outages of p itself.
// The hub sees those, and the first request after one would report it until the next contact.
// It also omits DEFAULT_PASSWORD, which the hub's metrics would reveal to every other site.
func healthFor(p meta.Pipe, raised []alarm.Alarm) *replication.Health {
	if !p.NoRemovals {
		return nil
	}
	h := &replication.Health{Version: version.Build()}
	for _, a := range alarm.WithoutEffects(raised) {
		isOutage := a.Code == alarm.PipeStopped || a.Code == alarm.PipeInterrupted || a.Code == alarm.RunwayLow
		ownOutage := isOutage && a.Object == "pipe "+p.Name
		if a.Level >= alarm.Warning && !ownOutage && a.Code != alarm.DefaultPassword {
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

// healthFindings returns a finding for each code of each site, so that an old alarm does not hide a new one.
func healthFindings(sites []client.IncomingDatabase) (found []alarm.Finding) {
	for _, site := range sites {
		for _, code := range site.Health.Alarms {
			f := alarm.Finding{
				Code: alarm.SiteWarning, Object: "database " + site.Database + " (" + code + ")",
				Description: "its site has reported the alarm " + code,
				Action:      "run tnode status at the site for the cause and the remedy; SHOW REPLICATION SITES has its last contact",
			}
			if levelOf(code) == alarm.Critical {
				f.Code = alarm.SiteCritical
			}
			found = append(found, f)
		}
	}
	return found
}
