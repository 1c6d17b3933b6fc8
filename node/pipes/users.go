package pipes

import (
	"context"
	"reflect"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file copies accounts, grants and their removals to the cluster that a pipe replicates to, its sink.
// Streams.Run starts one goroutine for each pipe that has this option, on the mnode leader only.
// Every request carries all users, so there is no progress to store. Streams.mu guards the last
// error.

// usersInterval is the interval at which users and grants are sent to a sink.
const usersInterval = 5 * time.Second

// UsersRequest is the request body of PathUsers. The sink merges the offer into its accounts, and
// responds with the number of affected users.
type UsersRequest struct {
	To id.Cluster `json:",omitzero"` // see replication.HandshakeRequest.To
	meta.UserOffer
}

// exportUsersLoop periodically sends the users to the sink until ctx is done. It runs on the mnode leader.
func (s *Streams) exportUsersLoop(ctx context.Context, view *meta.View, p meta.Pipe) {
	sink := s.clientOf(view, p)
	defer sink.Close()
	defer s.recordUsersResult(p, nil)
	// Unchanged users are sent again, because the sink may have been unable to import them. A pipe
	// with an interval repeats them less and less often.
	repeats := rate.Backoff{Min: usersInterval, Max: replication.Interval(p.Sink.Interval).Contact()}
	var sent meta.UserOffer
	var delay time.Duration
	var due time.Time
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = usersInterval {
		// Streams.Run may not have noticed yet that the pipe was stopped or changed.
		view := s.host.View()
		current, err := view.Pipe(p.Name)
		if err != nil || !current.Users || !current.RunsAny() {
			continue
		}

		users := view.UserOffer(current)
		if !reflect.DeepEqual(users, sent) {
			delay = 0
		} else if time.Now().Before(due) {
			continue
		}
		sent = users
		delay = repeats.Next(delay)
		due = time.Now().Add(delay)
		_, err = callAny[int](ctx, sink, PathUsers, func(to id.Cluster) any { return UsersRequest{to, users} })
		s.recordUsersResult(p, err)
	}
}

// recordUsersResult records the result of sending users, for the pipe's status note and alarm.
func (s *Streams) recordUsersResult(p meta.Pipe, err error) {
	why := ""
	if err != nil {
		why = sanitize(err.Error(), maxReason)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := s.statsLocked(p.Number)
	stats.usersErr = why
	stats.heldPassword = err != nil && replication.FailureOf(err).HeldPassword
}
