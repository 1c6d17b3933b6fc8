// Package delivery decides which messages about alarms on values a target gets, and when. Package notify sends them.
package delivery

import (
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host   Host
	Alarms *valuealarm.Service

	Targets    func() []string // returns the names of the targets that get alerts on values
	ConsoleURL string          // of this host

	Now func() time.Time // the cluster's clock
}

// A Service composes the messages of a host. It has no goroutine: the courier of each target asks it for the next one.
// It is safe for concurrent use.
type Service struct {
	Config

	mu           sync.Mutex
	lastQueuedAt time.Time // see uniqueNow
}

// New returns a Service.
func New(c Config) *Service { return &Service{Config: c} }

// Recipients implements valuealarm.Outbox.
func (s *Service) Recipients(string) []string { return s.Targets() }

// uniqueNow returns an increasing time, because a row replaces another with the same timestamp.
func (s *Service) uniqueNow() time.Time {
	now := s.Now().Truncate(time.Millisecond)

	s.mu.Lock()
	defer s.mu.Unlock()
	if !now.After(s.lastQueuedAt) {
		now = s.lastQueuedAt.Add(1)
	}
	s.lastQueuedAt = now
	return now
}
