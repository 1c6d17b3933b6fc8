package e2e

import (
	"crypto/tls"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/host/clock"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const (
	oneDay = 24 * time.Hour
	// maxValidity is the longest validity of a certificate that every phone accepts.
	maxValidity = 398 * oneDay
)

// wrongClocks are the offsets of a clock with a dead battery, and of one that is ahead.
var wrongClocks = map[string]time.Duration{"three years back": -3 * 365 * oneDay, "90 days ahead": 90 * oneDay}

// awaitTrustedTime waits until a host has saved a trusted time that is off by offset.
func awaitTrustedTime(t *testing.T, h *process, offset time.Duration) {
	t.Helper()
	await(t, "the host saves its trusted time", func() bool {
		times := clock.TrustedTimes(filepath.Join(h.Dir, "data"))
		return len(times) > 0 && (time.Until(times[0])-offset).Abs() < oneDay
	})
}

// checkHandshake connects to h as a client whose clock is right, and returns for how long the certificate is valid.
func checkHandshake(t *testing.T, h *process) (validity time.Duration) {
	t.Helper()
	config, err := client.TLS(filepath.Join(h.Dir, "ca.crt"), "", "")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", h.HTTP, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	leaf := conn.ConnectionState().PeerCertificates[0]
	return leaf.NotAfter.Sub(leaf.NotBefore)
}

// restartWithClocks kills hosts, and starts them with clocks that are off by offset.
func restartWithClocks(t *testing.T, offset time.Duration, hosts ...*process) {
	t.Helper()
	served := map[*process]int{}
	for _, h := range hosts {
		h.StopWith(syscall.SIGKILL)
		h.SetClock(offset)
		served[h] = h.CountLog("msg=serving")
	}
	for _, h := range hosts {
		h.Start()
	}
	for _, h := range hosts {
		await(t, "the host serves", func() bool { return h.CountLog("msg=serving") > served[h] })
	}
}

// A client whose clock is right accepts the certificate of a host that has woken up with a wrong one.
func TestWrongClockLocksNoClientOut(t *testing.T) {
	t.Parallel()
	for name, offset := range wrongClocks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t, "", "")
			mustRun(t, "", "init", "--tls", "-c", h.Conf)
			h.Start().AwaitLog("msg=serving")
			awaitTrustedTime(t, h, 0)

			for range 2 {
				restartWithClocks(t, offset, h)
				checkHandshake(t, h)
			}
			restartWithClocks(t, 0, h)
			if validity := checkHandshake(t, h); validity > maxValidity {
				t.Errorf("with the corrected clock, the certificate is valid for %v", validity)
			}
		})
	}
}

// Two hosts that wake up with the same wrong time confirm each other, so their trusted time is wrong too.
func TestTwoWrongClocksLockNoClientOut(t *testing.T) {
	t.Parallel()
	for name, offset := range wrongClocks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := programs.NewArbitrator(t).Start()
			a, b := newHost(t, "", ""), newHost(t, "", "")
			mustRun(t, "", "init", "-c", a.Conf, "--tls", "-a", w.Peer, "--set", "fqdn=127.0.0.1", a.Peer, b.Peer)
			a.Start().AwaitLog("msg=serving")
			host, token := invitation(t, a)
			mustRun(t, "", "join", "-c", b.Conf, host, token)
			b.Start()
			awaitStatusText(t, a, "any one of dnode 1, dnode 2, arbitrator")
			awaitTrustedTime(t, b, 0)

			restartWithClocks(t, offset, a, b)
			awaitTrustedTime(t, a, offset)
			awaitTrustedTime(t, b, offset)
			restartWithClocks(t, offset, a, b)
			checkHandshake(t, a)
			checkHandshake(t, b)
		})
	}
}
