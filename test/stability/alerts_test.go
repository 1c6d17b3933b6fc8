package stability

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// alarmCodes returns the codes that the programs define. A test of package alarm ensures that each has a section in the manual.
func alarmCodes(t *testing.T) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^#+ ([A-Z_]+)$`).FindAllStringSubmatch(docs.Read(t, "reference/alarms.md"), -1) {
		code := alarm.Code(m[1])
		isCurrent := strings.HasSuffix(code.Topic(), "#"+strings.ToLower(m[1])) // a former code has the topic of its successor
		if code.Level() != 0 && isCurrent {
			names = append(names, m[1])
		}
	}
	return names
}

// alertFields returns what a webhook and an alertCommand receive.
func alertFields(t *testing.T) (names []string) {
	var posted atomic.Pointer[[]byte]
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil && r.Method == http.MethodPost {
			posted.Store(&body)
		}
	}))
	t.Cleanup(webhook.Close)
	script := filepath.Join(t.TempDir(), "alert")
	if err := os.WriteFile(script, []byte("#!/bin/sh\nenv >\"$0.tmp\" && mv \"$0.tmp\" \"$0.env\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	sendLateTrip(t, notify.Target{URL: webhook.URL}, notify.Target{Command: script})
	var environment []byte
	programs.Await(t, "both targets have the alert", func() bool {
		var err error
		environment, err = os.ReadFile(script + ".env")
		return err == nil && posted.Load() != nil
	})

	names = fieldsOfObject(t, "webhook", *posted.Load())
	for line := range strings.Lines(string(environment)) {
		variable, value, _ := strings.Cut(line, "=")
		if strings.HasPrefix(variable, "ALERT_") {
			names = append(names, "$"+variable)
		}
		if variable == "ALERT_JSON" {
			names = append(names, fieldsOfObject(t, "$ALERT_JSON", []byte(value))...)
		}
	}
	return names
}

// sendLateTrip runs the notifier of both programs until the test ends. Its alert on values has every field,
// which no single alert of a real host has.
func sendLateTrip(t *testing.T, targets ...notify.Target) {
	var sent sync.Map // by the name of the target
	n := &notify.Notifier{
		Dir:     t.TempDir(),
		Targets: func() ([]notify.Target, error) { return targets, nil },
		Alarms:  func() []alarm.Alarm { return nil },
		Duty:    func() notify.Duty { return notify.Duty{Self: "dnode 1", Leader: "dnode 1"} },
		Serving: func() bool { return true },
		Log:     slog.New(slog.NewTextHandler(t.Output(), nil)),
		Outbox: func(_ context.Context, target string, _ []string) (*notify.ValueAlert, error) {
			if _, done := sent.Load(target); done {
				return nil, nil
			}
			confirm := func(context.Context) error {
				sent.Store(target, true)
				return nil
			}
			return &notify.ValueAlert{
				Alarm: "tank_full", State: "raised", Since: time.Now(), Trend: "http://a/", Acknowledge: "http://a/", Past: true, Confirm: confirm,
			}, nil
		},
	}

	var running sync.WaitGroup
	running.Go(func() { n.Run(t.Context()) })
	t.Cleanup(running.Wait)
}

// fieldsOfObject returns the fields of a flat JSON object, with their types.
func fieldsOfObject(t *testing.T, prefix string, object []byte) (names []string) {
	var fields map[string]any
	if err := json.Unmarshal(object, &fields); err != nil {
		t.Fatalf("%s: %v", prefix, err)
	}
	for name, value := range fields {
		names = append(names, prefix+" ."+name+" "+jsonType(value))
	}
	return names
}
