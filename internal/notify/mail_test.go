package notify

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func recipient(server *mailserver.Server, n int) Target {
	return Target{URL: fmt.Sprintf("smtp://%s?to=ops%d@example.com&tls=off", server.Addr, n)}
}

// Microsoft 365 takes three mails of an account at once, and three machines share the account.
func TestOneMailAtATime(t *testing.T) {
	server := mailserver.Start(t, "plain")
	var submitting atomic.Int32
	server.SetFilter(func(string) *smtp.SMTPError {
		defer submitting.Add(-1)
		if submitting.Add(1) > 1 {
			return &smtp.SMTPError{Code: 432, EnhancedCode: smtp.EnhancedCode{4, 3, 2}, Message: "too many connections"}
		}
		<-time.After(50 * time.Millisecond)
		return nil
	})

	var targets []Target
	for i := range 5 {
		targets = append(targets, recipient(server, i))
	}
	n := &Notifier{Duty: func() Duty { return Duty{Self: "dnode 1"} }}
	results, err := n.Test(t.Context(), targets)
	vtest.Must(t, err)
	for _, r := range results {
		expect.Equal(t, r.Error, "")
	}
	expect.Equal(t, server.Count(""), len(targets))
}

func TestHungServerHoldsUpOnlyItsOwnMail(t *testing.T) {
	hung, other := mailserver.Start(t, "plain"), mailserver.Start(t, "plain")
	hanging, repaired := make(chan struct{}), make(chan struct{})
	hang := sync.OnceFunc(func() {
		close(hanging)
		<-repaired
	})
	hung.SetFilter(func(string) *smtp.SMTPError {
		hang()
		return nil
	})

	m := testMessage(Duty{Self: "dnode 1"}, "", "")
	first, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	failed := make(chan error, 1)
	go func() { failed <- recipient(hung, 1).sendMail(first, m) }()
	<-hanging

	vtest.Must(t, recipient(other, 1).sendMail(t.Context(), m))
	vtest.Must(t, recipient(hung, 2).probe(t.Context()))
	if _, err := awaitTurn(canceled(t), hung.Addr); !errors.Is(err, errTurnMissed) {
		t.Errorf("a mail that waits behind the hung one: got %v", err)
	}

	// A mail that fails passes its turn on.
	giveUp()
	expect.Equal(t, <-failed != nil, true)
	close(repaired)
	vtest.Must(t, recipient(hung, 2).sendMail(t.Context(), m))
}

func canceled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
