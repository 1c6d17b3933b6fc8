package ingest

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestPartialErrorNamesTables(t *testing.T) {
	err := error(&PartialError{Tables: []string{"t1", "t2"}, Rows: 5, Err: context.DeadlineExceeded})
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "5 rows of this statement were stored, in t1, t2") {
		t.Errorf("got %v", err)
	}
}
