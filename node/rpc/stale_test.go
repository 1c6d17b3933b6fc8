package rpc

import (
	"testing"
	"time"
)

func TestStaleReadKeepsItsPromise(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	r := &StaleRead{Began: at(30)}
	if !r.Admit(at(20)) || !r.Admit(at(10)) || !r.Admit(at(15)) || !r.Report().Equal(at(10)) {
		t.Errorf("got %v, want the earliest time", r.Report())
	}
	if !r.Admit(at(10)) || r.Admit(at(9)) {
		t.Error("after the report, exactly the replicas that are complete until its time must be admitted")
	}

	r = &StaleRead{Began: at(30)}
	if !r.Admit(at(40)) || !r.Report().Equal(at(30)) {
		t.Errorf("got %v, want the start of the request, when a master may have answered a part", r.Report())
	}

	r = &StaleRead{Began: at(30)}
	if !r.Report().IsZero() || r.Admit(at(40)) {
		t.Error("a response that began as a current one continues without a master")
	}
}
