package holder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/lease"
)

// A trace is the Resource and the mnode of a Candidate. It records their calls, and cancels the
// candidate's context when it has no further reply.
type trace struct {
	replies                    []lease.Reply
	checkErr, holdErr, stopErr error

	cancel context.CancelFunc
	calls  []string
}

func (tr *trace) Check() error { return tr.checkErr }

func (tr *trace) Hold(token uint64, _ time.Duration) error {
	tr.calls = append(tr.calls, fmt.Sprint("hold ", token))
	return tr.holdErr
}

func (tr *trace) Stop() error {
	tr.calls = append(tr.calls, "stop")
	return tr.stopErr
}

func (tr *trace) send(ctx context.Context, r lease.Request) (lease.Reply, error) {
	if err := ctx.Err(); err != nil {
		return lease.Reply{}, err
	}
	if r.Release {
		tr.calls = append(tr.calls, "release")
		tr.cancel()
		return lease.Reply{}, nil
	}
	tr.calls = append(tr.calls, "request")
	if len(tr.replies) == 0 {
		tr.cancel()
		return lease.Reply{}, context.Canceled
	}
	reply := tr.replies[0]
	tr.replies = tr.replies[1:]
	return reply, nil
}

// The resource is active only under a token, and it has stopped before the lease is released.
func TestCandidate(t *testing.T) {
	errFatal := errors.New("fatal")
	granted := []lease.Reply{{Token: 1}}
	for _, c := range []struct {
		name    string
		trace   trace
		want    string
		wantErr error
	}{
		{name: "another process has the lease", trace: trace{replies: []lease.Reply{{}}}, want: "request, request"},
		{name: "shutdown", trace: trace{replies: granted}, want: "request, hold 1, request, stop, release"},
		{name: "a failed renewal before the expiry", trace: trace{replies: []lease.Reply{{Token: 1}, {}, {Token: 1}}}, want: "request, hold 1, request, request, hold 1, request, stop, release"},
		{name: "a new token", trace: trace{replies: []lease.Reply{{Token: 1}, {Token: 3}}}, want: "request, hold 1, request, stop, hold 3, request, stop, release"},
		{name: "asked to yield", trace: trace{replies: []lease.Reply{{Token: 1, Yield: true}}}, want: "request, hold 1, stop, release"},
		{name: "Check fails", trace: trace{replies: granted, checkErr: errFatal}, wantErr: errFatal},
		{name: "Hold fails", trace: trace{replies: granted, holdErr: errFatal}, want: "request, hold 1, stop, release", wantErr: errFatal},
		{name: "Stop fails", trace: trace{replies: granted, stopErr: errors.New("still active")}, want: "request, hold 1, request, stop"},
		{
			name:  "renewals stay slow",
			trace: trace{replies: slices.Repeat(granted, 2*maxSlowRenewals), holdErr: errSlowRenewal},
			want:  strings.Repeat("request, hold 1, ", maxSlowRenewals+1) + "stop, release",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tr := &c.trace
			tr.cancel = cancel
			candidate := Candidate{
				Request:  lease.Request{Name: "job", Holder: lease.Holder{Duration: lease.MaxDuration}},
				Resource: tr,
				Send:     tr.send,
				Fatal:    func(err error) bool { return errors.Is(err, errFatal) },
				Log:      slog.New(slog.DiscardHandler),
			}
			err := candidate.Run(ctx)
			if got := strings.Join(tr.calls, ", "); got != c.want || !errors.Is(err, c.wantErr) {
				t.Errorf("got %q and %v, want %q and %v", got, err, c.want, c.wantErr)
			}
		})
	}
}
