package status

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const (
	// ArrivalWindow is how long a stored or a discarded sample counts as recent.
	ArrivalWindow = 10 * time.Minute
	// ArrivalDelay is how long a host may need to learn of a write through another host.
	ArrivalDelay = 5 * time.Second
	// Never is the age of an event that has not been observed.
	Never time.Duration = math.MaxInt64
)

// An Arrival describes the writes to one database. Hosts exchange it as JSON.
type Arrival struct {
	RowsPerSecond float64
	WriteAge      time.Duration // of the last stored row
	DiscardAge    time.Duration // of the last discarded sample
	Watched       time.Duration `json:"-"` // how long this process has known the database
	// Outdated is set after a restart, while another host may know of later writes, or collectors may be reconnecting.
	Outdated bool                      `json:",omitzero"`
	Accounts map[string]AccountArrival `json:",omitempty"`
}

// An AccountArrival describes the writes of one account to one database.
type AccountArrival struct {
	WriteAge, DiscardAge time.Duration
	Reason               string                   `json:",omitempty"` // of the last discarded sample
	Expected             time.Duration            `json:",omitzero"`  // how long its grant has made it subject to MAX_SILENCE
	Addresses            map[string]time.Duration `json:",omitempty"` // the age of the last write from each
	FullBuffer           *FullBuffer              `json:",omitempty"` // the last report, if any
}

// A FullBuffer is a collector's report that its buffer is nearly full.
type FullBuffer struct {
	Age     time.Duration
	Dropped int64 // the metrics that the collector has dropped since it started
}

// unknownDatabase is the alarm object for the empty name in Overview.Arrivals.
const unknownDatabase = "a missing or forbidden database"

// discarding maps the alarm objects for which samples were discarded recently to the end of their description.
func (o Overview) discarding() map[string]string {
	reasons := map[string]string{}
	check := func(database, object string) {
		a, ok := o.Arrivals[database]
		if !ok || a.DiscardAge >= ArrivalWindow {
			return
		}
		before := len(reasons)
		for name, account := range a.Accounts {
			if account.DiscardAge < ArrivalWindow {
				reasons[meta.SenderObject(object, name)] = meta.ReasonPrefix + account.Reason
			}
		}
		if len(reasons) == before { // no account is known for the discards
			reasons[object] = ""
		}
	}
	for _, db := range o.View.Databases {
		check(db.Name, "database "+db.Name)
	}
	check("", unknownDatabase)
	return reasons
}

// fullBuffers maps the alarm objects of the collectors that have reported a full buffer recently to that report.
func (o Overview) fullBuffers() map[string]FullBuffer {
	reports := map[string]FullBuffer{}
	for _, db := range o.View.Databases {
		for name, account := range o.Arrivals[db.Name].Accounts {
			if report := account.FullBuffer; report != nil && report.Age < ArrivalWindow {
				reports[meta.SenderObject("database "+db.Name, name)] = *report
			}
		}
	}
	return reports
}

// describe returns the description of the alarm for b.
func (b FullBuffer) describe() string {
	text := "the collector's buffer was nearly full in the last " + printable.Duration(ArrivalWindow)
	if b.Dropped == 0 {
		return text + "; when it is full, the collector drops its oldest metrics"
	}
	return fmt.Sprintf("%s; since it started, the collector has dropped at least %d metrics", text, b.Dropped)
}

// silent returns the alarm objects that have exceeded a MAX_SILENCE: the collectors of a database, or else
// the database itself.
func (o Overview) silent() (objects []string) {
	for _, db := range o.View.Databases {
		a, object := o.Arrivals[db.Name], "database "+db.Name
		if db.MaxSilence == 0 || a.Outdated {
			continue
		}
		before := len(objects)
		for name, account := range a.Accounts {
			if min(account.WriteAge, account.Expected)-ArrivalDelay > db.MaxSilence {
				objects = append(objects, meta.SenderObject(object, name))
			}
		}
		silence := a.WriteAge
		if silence == Never {
			silence = a.Watched
		}
		delay := ArrivalDelay + db.SourceInterval // a pipe holds rows back for its interval
		if len(objects) == before && silence-delay > db.MaxSilence {
			objects = append(objects, object)
		}
	}
	slices.Sort(objects)
	return objects
}

// sourcesIn returns the alarm objects of the databases whose source is in one of the states.
func (o Overview) sourcesIn(states ...string) (objects []string) {
	for _, x := range o.Incoming {
		if slices.Contains(states, x.State) {
			objects = append(objects, "database "+x.Database)
		}
	}
	return objects
}

// findArrivals checks for discarded samples, full buffers, and silent databases and sources. meta.Masker hides
// the account and the reason from other accounts.
func (o Overview) findArrivals(add addFinding) {
	reasons := o.discarding()
	for _, object := range slices.Sorted(maps.Keys(reasons)) {
		add(alarm.SamplesDiscarded, object,
			"samples were sent, but not stored, in the last "+printable.Duration(ArrivalWindow)+reasons[object],
			"correct the sender's last error, which administrators see under Senders in the console, or with SHOW SENDERS; "+
				"the alarm clears "+printable.Duration(ArrivalWindow)+" after the last discarded sample")
	}
	buffers := o.fullBuffers()
	for _, object := range slices.Sorted(maps.Keys(buffers)) {
		add(alarm.CollectorBufferFull, object, buffers[object].describe(),
			"do not restart the collector, which would lose its buffer; after an outage it catches up by itself; "+
				"otherwise correct its last error in SHOW SENDERS, or see tnode help reference/collectors#rate")
	}
	for _, object := range o.sourcesIn(client.SourceSilent) {
		add(alarm.NoData, object, "the cluster that replicates it here has stopped making contact for one or all of its vgroups",
			"check that cluster and its link; SHOW REPLICATION SITES has the last contact. "+
				"To allow a longer silence, run ALTER DATABASE with MAX_SILENCE; to retire the source and keep its rows, with REPLICATE 0")
	}
	for _, object := range o.silent() {
		add(alarm.NoData, object, "no row has arrived for longer than its MAX_SILENCE",
			"check the sender that has stopped and its network; "+
				"administrators find it under Senders in the console, or with SHOW SENDERS; "+
				"if a collector is retired, drop its account or revoke its INSERT")
	}
}

// arriving answers whether data is arriving.
func (o Overview) arriving() client.Answer {
	if objects := slices.Sorted(maps.Keys(o.discarding())); len(objects) > 0 {
		return warning("samples_discarded", "Samples are discarded",
			"samples for "+printable.List(objects, maxNames)+" were not stored; see the senders")
	}
	if objects := slices.Sorted(maps.Keys(o.fullBuffers())); len(objects) > 0 {
		return warning("buffer_full", "A collector fell behind",
			"the buffer of the collector for "+printable.List(objects, maxNames)+" was nearly full; see the alarm")
	}
	if objects := o.sourcesIn(client.SourceSilent, client.SourceRefused); len(objects) > 0 {
		return warning("source_silent", "Data is missing",
			"rows do not arrive from the source of "+printable.List(objects, maxNames)+"; see SHOW REPLICATION SITES")
	}
	if objects := o.silent(); len(objects) > 0 {
		return warning("silent", "Data is missing", "no rows within MAX_SILENCE for "+printable.List(objects, maxNames)+"; see the senders")
	}
	if objects := o.sourcesIn(client.SourceLate); len(objects) > 0 {
		return warning("source_late", "A pipe is late",
			"the source of "+printable.List(objects, maxNames)+" has missed a contact; check that cluster and its link")
	}

	age, rate := Never, 0.0
	for _, a := range o.Arrivals {
		age = min(age, a.WriteAge)
		rate += a.RowsPerSecond
	}

	// A database whose source ships rows at intervals would otherwise look idle between two shipments.
	window := ArrivalWindow
	for _, db := range o.View.Databases {
		window = max(window, ArrivalWindow+db.SourceInterval)
	}

	last := "the last row arrived " + printable.Duration(age) + " ago"
	switch {
	case age < window && rate >= 2:
		return good("Arriving", fmt.Sprintf("%.0f rows per second in the last minute; %s", rate, last))
	case age < window:
		return good("Arriving", last)
	case age == Never:
		return notice("idle", "No recent rows", "no rows seen since this host started")
	}
	return notice("idle", "No recent rows", last)
}
