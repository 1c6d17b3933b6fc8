package route

import (
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file runs the requests of one statement to several vgroups concurrently, and combines their
// errors. If any request may have taken effect, the combined error must not report that the
// statement was not run, because the client would then send it again.

// maxFanOut bounds the concurrent vgroup requests of one statement.
const maxFanOut = 16

// FanOut calls run for 0 to n-1, at most maxFanOut at a time, and waits for all calls.
func FanOut(n int, run func(i int)) {
	var all errgroup.Group
	all.SetLimit(maxFanOut)
	for i := range n {
		all.Go(func() error {
			run(i)
			return nil
		})
	}
	_ = all.Wait() // no call returns an error
}

// MostSevere returns the first unknown outcome in errs, because the client must learn of it,
// or else the first non-nil error.
func MostSevere(errs []error) error {
	var first error
	for _, err := range errs {
		first = MoreSevere(first, err)
	}
	return first
}

// MoreSevere is MostSevere for two errors, either of which may be nil.
func MoreSevere(first, next error) error {
	if first == nil || outcome.MayHaveTakenEffect(next) && !outcome.MayHaveTakenEffect(first) {
		return next
	}
	return first
}

// UnknownIfPartial turns an error that means "not executed" into an unknown outcome if done is true,
// that is, if part of the statement has taken effect. It returns other errors unchanged.
func UnknownIfPartial(done bool, err error) error {
	if o := outcome.Of(err); err != nil && done && (o == outcome.Elsewhere || o == outcome.Later) {
		return fmt.Errorf("%w: only partly executed: %w", consensus.ErrUnknownOutcome, err)
	}
	return err
}
