package status

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestArriving(t *testing.T) {
	for _, c := range []struct {
		Arrival
		maxSilence time.Duration
		cause      string
		code       alarm.Code
	}{
		{Arrival{DiscardAge: time.Minute}, 0, "samples_discarded", alarm.SamplesDiscarded},
		{Arrival{DiscardAge: ArrivalWindow}, 0, "", ""},
		{Arrival{DiscardAge: Never, WriteAge: time.Hour}, 0, "idle", ""},
		{Arrival{DiscardAge: Never, WriteAge: time.Hour}, time.Minute, "silent", alarm.NoData},
		{Arrival{DiscardAge: Never, WriteAge: time.Minute + time.Second}, time.Minute, "", ""},
		{Arrival{DiscardAge: Never, WriteAge: Never, Watched: time.Second}, time.Minute, "idle", ""},
		{Arrival{DiscardAge: Never, WriteAge: Never, Watched: time.Hour}, time.Minute, "silent", alarm.NoData},
	} {
		o := Overview{
			View:     &meta.View{Level: level.Second, Databases: []meta.Database{{Name: "d", MaxSilence: c.maxSilence}}},
			Arrivals: map[string]Arrival{"d": c.Arrival},
		}
		var codes alarm.Code
		o.findArrivals(func(code alarm.Code, _, _, _ string) { codes += code })
		if got := o.arriving(); got.Cause != c.cause || codes != c.code {
			t.Errorf("%+v: got %+v and %q", c, got, codes)
		}
	}
}
