package status

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func withFullBuffer(age time.Duration) Arrival {
	return Arrival{DiscardAge: Never, Accounts: map[string]AccountArrival{"line2": {FullBuffer: &FullBuffer{Age: age}}}}
}

func TestArriving(t *testing.T) {
	for _, c := range []struct {
		Arrival
		maxSilence time.Duration
		cause      string
		code       alarm.Code
	}{
		{Arrival{DiscardAge: time.Minute}, 0, "samples_discarded", alarm.SamplesDiscarded},
		{Arrival{DiscardAge: Never, WriteAge: time.Hour, Outdated: true}, time.Minute, "idle", ""},
		{Arrival{DiscardAge: ArrivalWindow}, 0, "", ""},
		{withFullBuffer(ArrivalWindow - 1), 0, "buffer_full", alarm.CollectorBufferFull},
		{withFullBuffer(ArrivalWindow), 0, "", ""},
		{Arrival{DiscardAge: Never, WriteAge: time.Hour}, 0, "idle", ""},
		{Arrival{DiscardAge: Never, WriteAge: time.Hour}, time.Minute, "silent", alarm.NoData},
		{Arrival{DiscardAge: Never, WriteAge: time.Minute + time.Second}, time.Minute, "", ""},
		{Arrival{DiscardAge: Never, WriteAge: Never, Watched: time.Second}, time.Minute, "idle", ""},
		{Arrival{DiscardAge: Never, WriteAge: Never, Watched: time.Hour}, time.Minute, "silent", alarm.NoData},
	} {
		o := Overview{
			View:     &meta.View{Databases: []meta.Database{{Name: "d", MaxSilence: c.maxSilence}}},
			Arrivals: map[string]Arrival{"d": c.Arrival},
		}
		var codes alarm.Code
		o.findArrivals(func(code alarm.Code, _, _, _ string) { codes += code })
		if got := o.arriving(); got.Cause != c.cause || codes != c.code {
			t.Errorf("%+v: got %+v and %q", c, got, codes)
		}
	}
}

func TestSourceWithInterval(t *testing.T) {
	for _, c := range []struct {
		writeAge     time.Duration
		state, cause string
		codes        alarm.Code
	}{
		{15 * time.Minute, client.SourceConnected, "", ""},
		{15 * time.Minute, client.SourceLate, "source_late", ""},
		{17 * time.Minute, client.SourceConnected, "silent", alarm.NoData},
		{2 * time.Hour, client.SourceSilent, "source_silent", alarm.NoData + alarm.NoData},
	} {
		o := Overview{
			View:     &meta.View{Databases: []meta.Database{{Name: "d", MaxSilence: time.Minute, SourceInterval: 15 * time.Minute}}},
			Arrivals: map[string]Arrival{"d": {DiscardAge: Never, WriteAge: c.writeAge}},
			Incoming: []client.IncomingDatabase{{Database: "d", State: c.state}},
		}
		var codes alarm.Code
		o.findArrivals(func(code alarm.Code, _, _, _ string) { codes += code })
		if got := o.arriving(); got.Cause != c.cause || codes != c.codes {
			t.Errorf("%+v: got %+v and %q", c, got, codes)
		}
	}
}

func TestAlarmsNameCollectors(t *testing.T) {
	o := Overview{
		View: &meta.View{
			Databases: []meta.Database{{Name: "d", MaxSilence: time.Minute}}, Groups: []meta.Group{{Database: "d"}},
			Users: []meta.User{{Name: "reader", Grants: []meta.Grant{{Database: "d", Read: true}}}, {Name: "root", Super: true}},
		},
		Arrivals: map[string]Arrival{"d": {Accounts: map[string]AccountArrival{
			"bad":     {Expected: time.Hour, Reason: "secret"},
			"stopped": {Expected: time.Hour, WriteAge: time.Hour, DiscardAge: Never},
			"new":     {Expected: time.Second, WriteAge: Never, DiscardAge: Never},
			"revoked": {WriteAge: time.Hour, DiscardAge: Never},
		}}},
	}
	const named = "database d (user bad);database d (user stopped);"
	for user, want := range map[string]string{"root": named, "reader": named, "other": "database ***;database ***;"} {
		var objects, texts string
		o.findArrivals(func(code alarm.Code, object, text, _ string) {
			mask := o.View.Masker(user).ForAlarm(code)
			objects += mask(object) + ";"
			texts += mask(text)
		})
		if objects != want || strings.Contains(texts, "secret") != (user == "root") {
			t.Errorf("%s sees %q and %q", user, objects, texts)
		}
	}
}

func TestNotArrivingWithoutMaster(t *testing.T) {
	o := Overview{View: &meta.View{}, Arrivals: map[string]Arrival{"d": {DiscardAge: Never, WriteAge: time.Minute}}}
	if got := o.Health(nil, nil, Trend{}, nil).Arriving; got.Cause != "no_master" {
		t.Errorf("got %+v", got)
	}
}
