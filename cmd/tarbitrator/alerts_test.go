package main

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestWatcherReportsSilentCluster(t *testing.T) {
	dir := t.TempDir()
	script := filepath.Join(dir, "script")
	if err := os.WriteFile(script, []byte("#!/bin/sh\necho \"$ALERT_SUBJECT\" >>$0.out\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		w := newWatcher(func(context.Context) (arbitrator.Status, error) {
			second := time.Since(began).Seconds()
			blip, outage := second < 20, second > 100 && second < 200
			hosts := []arbitrator.HostStatus{{EndPoint: "a", Connected: !blip && !outage}, {EndPoint: "b"}}
			return arbitrator.Status{Clusters: []arbitrator.ClusterStatus{{Name: "ship", Replicas: 1, Hosts: hosts}}}, nil
		}, dir, slog.New(slog.DiscardHandler))
		w.notifier.Targets = func() ([]notify.Target, error) { return []notify.Target{{Command: script}}, nil }
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		w.run(ctx)
	})
	const subject = ": CLUSTER_SILENT cluster ship (a, b) (critical)\n"
	if got, err := os.ReadFile(script + ".out"); string(got) != "raised"+subject+"cleared"+subject {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestWatcherState(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := newWatcher(func(context.Context) (arbitrator.Status, error) { return arbitrator.Status{}, nil }, dir, slog.New(slog.DiscardHandler))
		defer loop.Go(t.Context(), w.run)()
		expect := func(when string, want peer.Alerting) {
			t.Helper()
			if got := w.State(); got != want {
				t.Errorf("%s: got %d, want %d", when, got, want)
			}
		}
		store := func(target notify.Target) {
			err := localArbitrator{config{dataDir: dir}}.Update(t.Context(), func([]notify.Target) []notify.Target { return []notify.Target{target} })
			if err != nil {
				t.Fatal(err)
			}
		}
		expect("at first", peer.AlertingNoTarget)
		store(notify.Target{URL: "ftp://a", Heartbeat: true}) // it fails without I/O
		expect("with a heartbeat", peer.AlertingNoTarget)
		store(notify.Target{URL: "ftp://a"})
		expect("with a target", peer.AlertingWorks)
		time.Sleep(2 * time.Minute)
		expect("after its checks have failed", peer.AlertingFails)
	})
}

func TestAlertsCommand(t *testing.T) {
	t.Parallel()
	p, mail := programs.NewArbitrator(t).Start(), mailserver.Start(t, "plain")
	p.AwaitLog("arbitrator started")
	url, dir := "smtp://"+mail.Addr+"?tls=off&to=ops@example.com", filepath.Join(p.Dir, "data")
	for _, step := range []struct {
		args string
		code int
		want string
	}{
		{"add " + url + "x", 1, "no mailbox"},
		{"list", 0, "no targets"},
		{"add " + url, 0, "Added"},
		{"add " + url, 0, "Added"},
		{"test", 0, "test sent"},
		{"remove " + notify.Target{URL: url}.Name(), 0, "Removed"},
		{"test", 1, "no targets"},
	} {
		code, out := runCommand(t, append(strings.Fields("alerts "+step.args), "-p", port(p), "--data-dir", dir)...)
		if code != step.code || !strings.Contains(out, step.want) {
			t.Fatalf("%s: exit code %d: %s", step.args, code, out)
		}
	}
	resp, err := http.Post("http://"+p.HTTP+alertTestPath, "", strings.NewReader(`[{"url":"`+url+`"}]`))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if n := mail.Count("alerts from arbitrator"); n != 3 {
		t.Errorf("%d messages, want 3, and none for the request without a token", n)
	}
	if code, out := runCommand(t, "status", "--check", "-p", port(p)); code != 0 {
		t.Errorf("exit code %d: %s", code, out)
	}
	if err := os.Truncate(filepath.Join(dir, targetsFile), 3); err != nil {
		t.Fatal(err)
	}
	programs.AwaitSeen(t, "the damaged file is reported", func() (bool, string) {
		code, out := runCommand(t, "status", "--check", "-p", port(p))
		return code == 1 && strings.Contains(out, "ALERT_FAILS"), out
	})
}

func TestTargetsFormat(t *testing.T) {
	a := localArbitrator{config{dataDir: t.TempDir()}}
	err := a.Update(t.Context(), func([]notify.Target) []notify.Target {
		return []notify.Target{{URL: "https://example.com/ping", CA: "PEM", Heartbeat: true}}
	})
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(a.dataDir, targetsFile))
	if err != nil {
		t.Fatal(err)
	}
	golden.CheckFormat(t, "alerts.golden", content)
}
