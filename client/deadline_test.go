package client

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// A host holds a write that DEGRADE blocks for as long as the header Prefer allows. The last attempt
// must end with that refusal, and not with a timeout and an unknown outcome.
func TestStreamReportsBlockedWrite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := serve(t, func(w http.ResponseWriter, r *http.Request) {
			wait, _ := time.ParseDuration(strings.TrimPrefix(r.Header.Get("Prefer"), "wait=") + "s")
			time.Sleep(wait)
			io.WriteString(w, `{"code":32,"desc":"blocked by DEGRADE"}`)
		})
		c := dial(t, h.addr())
		c.config.Timeout = 5 * time.Second
		_, err := c.Stream(t.Context(), "INSERT INTO t VALUES (NOW, 1)")
		if !errors.As(err, new(*Error)) || errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v, want the refusal", err)
		}
	})
}
