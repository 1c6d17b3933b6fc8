package loop

import "testing"

func TestSignalWakesEarlierWatchersOnly(t *testing.T) {
	closed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	var s Signal
	s.Notify()
	first, second := s.Watch(), s.Watch()
	if closed(first) {
		t.Error("woken by a Notify that came before Watch")
	}
	s.Notify()
	if !closed(first) || !closed(second) {
		t.Error("a watcher was not woken")
	}
	if closed(s.Watch()) {
		t.Error("a new watcher was woken")
	}
}
