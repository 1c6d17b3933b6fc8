package loop

import "sync"

// Signal tells any number of goroutines that some state has changed. A writer changes the
// state and then calls Notify. A reader calls Watch and then reads the state, so it cannot
// miss a change. The zero value is ready to use, and it is safe for concurrent use.
type Signal struct {
	mu   sync.Mutex
	next chan struct{} // nil until Watch is called
}

// Watch returns a channel that the next Notify closes.
func (s *Signal) Watch() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify closes the channels that Watch has returned so far.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
