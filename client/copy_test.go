package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCopyOutlastsTimeout(t *testing.T) {
	for _, tc := range []struct {
		behavior, statement string
		want                error
	}{
		{busy, "UNDELETE FROM t", nil},
		{busy, "undrop stable s", nil},
		{busy, "DROP TABLE t", ErrUnknownOutcome},
		{frozen, "UNDELETE FROM t", ErrUnknownOutcome},
		{frozen, "UNDELETE FROM t", context.DeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			config := twoHostConfig()
			config.Timeout = 3 * time.Second
			w := newFakeNetwork(t, config, map[string]string{"a": tc.behavior, "b": tc.behavior})
			if _, err := w.Exec(t.Context(), tc.statement); !errors.Is(err, tc.want) {
				t.Errorf("Exec %v: got %v", tc, err)
			}
			s, err := w.Stream(t.Context(), tc.statement)
			if err == nil {
				for s.Next() {
				}
				err = s.Err()
				s.Close()
			}
			if !errors.Is(err, tc.want) {
				t.Errorf("Stream %v: got %v", tc, err)
			}
			time.Sleep(time.Minute) // in fake time; the busy hosts finish
		})
	}
}
