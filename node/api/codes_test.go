package api

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// Whatever the cause of a partial INSERT, the error text lists the stored tables exactly once.
func TestDescribePartialInsert(t *testing.T) {
	for _, reason := range []error{
		fmt.Errorf("%w: the host died", consensus.ErrUnknownOutcome),
		&outcome.NoMasterError{Group: 3, Err: &consensus.NotLeaderError{Group: 3}},
		consensus.ErrBusy,
		&outcome.CodedError{Code: 0x060B, Text: "out of range"},
		errors.New("something else"),
	} {
		alone := Describe(reason)
		partly := Describe(&ingest.PartialError{Tables: []string{"d1", "d2"}, Rows: 5, Err: reason})
		if partly.Code != alone.Code || strings.Count(partly.Text, "5 rows of this statement were stored, in d1, d2") != 1 {
			t.Errorf("%v: got 0x%04X %q", reason, partly.Code, partly.Text)
		}
	}
}
