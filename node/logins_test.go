package node_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// loginStatus logs in to a host, and returns the HTTP status.
func loginStatus(t *testing.T, h *process, user, password string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+h.HTTP+"/rest/login/"+user+"/"+password, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Close = true // the host may restart before the next request
	status, _ := testhost.Do(t, r)
	return status
}

// loginMetric returns the value of a metric without labels.
func loginMetric(t *testing.T, h *process, name string) (value int) {
	t.Helper()
	_, rest, _ := strings.Cut(testhost.Metrics(t, h), "\n"+name+" ")
	if _, err := fmt.Sscan(rest, &value); err != nil {
		t.Fatalf("metric %s: %v", name, err)
	}
	return value
}

func awaitVerified(t *testing.T, accounts int, hosts ...*process) {
	t.Helper()
	for _, h := range hosts {
		programs.AwaitSeen(t, fmt.Sprint(accounts, " accounts are verified"), func() (bool, string) {
			n := loginMetric(t, h, "tnode_verified_accounts")
			return n == accounts, fmt.Sprint(n)
		})
	}
}

// TestFailoverHashesNoPassword gives each gateway an account, and restarts one host after the other.
// Only the host that first sees a password may hash it.
func TestFailoverHashesNoPassword(t *testing.T) {
	t.Parallel()
	for hosts, gateways := range map[int]int{2: 150, 4: 5} {
		t.Run(fmt.Sprint(hosts, " hosts"), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				cl := testhost.New(t, hosts).Start()
				for n := range gateways {
					cl.Exec(fmt.Sprintf("CREATE USER gateway%d PASS 'password%[1]d'", n))
				}
				logIn := func(h *process) (hashes int) {
					before := loginMetric(t, h, "tnode_password_hashes_total")
					for n := range gateways {
						if status := loginStatus(t, h, fmt.Sprint("gateway", n), fmt.Sprint("password", n)); status != http.StatusOK {
							t.Fatalf("gateway %d: status %d", n, status)
						}
					}
					return loginMetric(t, h, "tnode_password_hashes_total") - before
				}
				query(t, dial(t, cl.Hosts[0]), "ALTER USER gateway0 PASS 'password0'") // this host now has all accounts
				if hashes := logIn(cl.Hosts[0]); hashes != gateways {
					t.Fatalf("the first logins cost %d hashes, want %d", hashes, gateways)
				}

				for i, h := range cl.Hosts {
					awaitVerified(t, gateways+1, cl.Hosts...) // with root
					cl.AwaitHealthy()
					h.Stop()
					if hashes := logIn(cl.Hosts[(i+1)%hosts]); hashes != 0 {
						t.Errorf("%d hashes after host %d stopped, want 0", hashes, i)
					}
					programs.AwaitServing(t, h.Start())
				}
			})
		})
	}
}

// TestRevocationEndsLoginsOnBothHosts revokes a login that one host has verified and the other has adopted.
func TestRevocationEndsLoginsOnBothHosts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.StartPair(t)
		for user, statements := range map[string][]string{
			"changed":   {"ALTER USER changed PASS 'another1'"},
			"disabled":  {"ALTER USER disabled ENABLE 0"},
			"dropped":   {"DROP USER dropped"},
			"recreated": {"DROP USER recreated", "CREATE USER recreated PASS 'another1'"},
		} {
			query(t, dial(t, cl.Hosts[0]), "CREATE USER "+user+" PASS 'original'")
			sockets := []wstest.Conn{wstest.Login(t, cl.Hosts[0].HTTP, user, "original")}
			awaitVerified(t, 2, cl.Hosts...) // with root
			sockets = append(sockets, wstest.Login(t, cl.Hosts[1].HTTP, user, "original"))

			cl.Exec(statements...)
			for i, h := range cl.Hosts {
				if sockets[i].Call("get_server_info", nil).Code == 0 {
					t.Errorf("%s: the WebSocket to host %d still works", user, i)
				}
				if status := loginStatus(t, h, user, "original"); status != http.StatusUnauthorized {
					t.Errorf("%s: host %d answers the former password with status %d", user, i, status)
				}
			}
			awaitVerified(t, 1, cl.Hosts...)
		}
	})
}

// TestGeneratedPasswordsSurviveBlackout has a collector with a password in the short form, and a program with a new one.
func TestGeneratedPasswordsSurviveBlackout(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.StartPair(t)
		a := cl.Hosts[0]
		passwords := map[string]string{"line2": rand.Text(), "grafana": meta.GeneratePassword()}
		cl.Exec("CREATE DATABASE plant REPLICA 2", "CREATE USER grafana PASS '"+passwords["grafana"]+"'",
			"CREATE USER line2 PASS '"+passwords["line2"]+"' SYSINFO 0", "GRANT INSERT ON plant.* TO line2")

		// The conversion ends neither a connection nor a token.
		socket := wstest.Login(t, a.HTTP, "line2", passwords["line2"])
		var token struct{ Desc string }
		if _, answer := cl.Request(http.MethodGet, "/rest/login/line2/"+passwords["line2"], ""); json.Unmarshal([]byte(answer), &token) != nil {
			t.Fatal(answer)
		}
		for i := range cl.Hosts {
			await(t, "line2 is converted", func() bool { return cl.Services(i).Access.UserOf(access.Session{User: "line2"}).FastHash != "" })
		}
		if reply := socket.Call("get_server_info", nil); reply.Code != 0 {
			t.Errorf("the WebSocket: %+v", reply)
		}
		r, _ := http.NewRequest(http.MethodPost, "http://"+a.HTTP+"/rest/sql", strings.NewReader("SHOW DATABASES"))
		r.Header.Set("Authorization", "Taosd "+token.Desc)
		if _, answer := testhost.Do(t, r); !strings.Contains(answer, "plant") {
			t.Errorf("the token: %s", answer)
		}

		for _, h := range cl.Hosts {
			h.Stop()
		}
		for _, h := range cl.Hosts {
			h.Start()
		}
		cl.AwaitHealthy()
		for _, h := range cl.Hosts {
			before := loginMetric(t, h, "tnode_password_hashes_total")
			for user, password := range passwords {
				if status := loginStatus(t, h, user, password); status != http.StatusOK {
					t.Errorf("%s: status %d", user, status)
				}
			}
			if hashes := loginMetric(t, h, "tnode_password_hashes_total") - before; hashes != 0 {
				t.Errorf("%d slow hashes, want 0", hashes)
			}
		}

		for user, password := range passwords {
			cl.Exec("ALTER USER " + user + " PASS 'a typed one'")
			if status := loginStatus(t, a, user, password); status != http.StatusUnauthorized {
				t.Errorf("the former password of %s gets status %d", user, status)
			}
		}
	})
}

// An administrator has logged in from an office. Another machine behind the same router guesses at the other host.
func TestGuessingAtAddressOfEarlierLogin(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.StartPair(t)
		b, generated := cl.Hosts[1], meta.GeneratePassword()
		cl.Exec("CREATE USER anna PASS 'her own one' SUPER 1", "CREATE USER line2 PASS '"+generated+"'")
		if status := loginStatus(t, cl.Hosts[0], "anna", "her own one"); status != http.StatusOK {
			t.Fatalf("status %d", status)
		}
		awaitVerified(t, 2, b) // with root

		// The right guess follows a refusal at once, and the wait has grown to 4 s by then.
		guesses := 0
		await(t, "the address must wait", func() bool {
			guesses++
			_, answer, err := apitest.Request(b, http.MethodPost, "/api/v1/login", "anna", fmt.Sprint("summer", guesses), "")
			return err == nil && strings.Contains(answer, "try again in 4s")
		})
		if status := loginStatus(t, b, "anna", "her own one"); status != http.StatusUnauthorized {
			t.Errorf("the right guess gets status %d", status)
		}
		if status := loginStatus(t, b, "line2", generated); status != http.StatusOK {
			t.Errorf("a generated password at that address gets status %d", status)
		}
	})
}

// fetchLogins connects to h with the cluster's secret and the given key, and asks for all its logins.
func fetchLogins(t *testing.T, h peer.Peer, stolen *record.Record, key peer.Key) (response []byte, err error) {
	t.Helper()
	listener, err := network.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	config := peer.Config{
		Key:     key,
		Addr:    listener.Addr().String(),
		Lineage: stolen.Lineage(),
		OnFrame: func(peer.Remote, peer.Class, []peer.Message) {},
		OnLink:  func(peer.Remote, peer.LinkState) {},
	}
	identity := stolen.Identity()
	caller := peer.NewNet(config, identity.Peer(), slog.New(slog.DiscardHandler))
	defer loop.Go(t.Context(), func(ctx context.Context) { _ = caller.Run(ctx, listener) })() // the call reports a failure

	caller.SetPeers([]peer.Peer{h})
	await(t, "the host answers", func() bool {
		response, err = caller.Call(t.Context(), h.UUID, "logins.await", []byte("{}"))
		return !errors.Is(err, peer.ErrUnreachable) && !errors.Is(err, peer.ErrBroken)
	})
	return response, err
}

// TestFingerprintsStayInDataHosts checks that the cluster's secret does not yield the fast hash of a
// password, and that no machine writes one to a file or its log.
func TestFingerprintsStayInDataHosts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.StartPair(t)
		a, b := cl.Hosts[0], cl.Hosts[1]
		awaitVerified(t, 1, a, b)
		a.Stop()
		recordOfA := openRecord(t, a)
		target := peer.Peer{UUID: recordOfA.Identity().UUID, Addrs: []string{a.Peer}}
		if err := recordOfA.Close(); err != nil {
			t.Fatal(err)
		}
		programs.AwaitServing(t, a.Start())
		awaitVerified(t, 1, a)

		b.Stop()
		stolen := openRecord(t, b)
		defer stolen.Close()
		if response, err := fetchLogins(t, target, stolen, peer.NewKey()); !strings.Contains(fmt.Sprint(err), "not a data host") {
			t.Errorf("a stranger with the secret got %q, %v", response, err)
		}

		response, err := fetchLogins(t, target, stolen, stolen.Identity().Key)
		var logins struct {
			Accounts map[string]struct{ Fingerprint json.RawMessage }
		}
		var raw []byte
		if err := errors.Join(err, json.Unmarshal(response, &logins), json.Unmarshal(logins.Accounts["root"].Fingerprint, &raw)); err != nil {
			t.Fatal(err)
		}
		forms := []string{
			string(raw), string(logins.Accounts["root"].Fingerprint), strings.Trim(fmt.Sprintf("%d", raw), "[]"),
			hex.EncodeToString(raw), base64.RawStdEncoding.EncodeToString(raw),
		}

		a.Stop()
		cl.Arbitrator.Stop()
		for _, p := range cl.Processes() {
			written := bytes.NewBufferString(p.Output())
			err := filepath.WalkDir(p.Dir, func(path string, entry fs.DirEntry, err error) error {
				if err != nil || !entry.Type().IsRegular() {
					return err
				}
				content, err := os.ReadFile(path)
				written.Write(content)
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			for _, form := range forms {
				if bytes.Contains(written.Bytes(), []byte(form)) {
					t.Errorf("the files or the log in %s contain the fingerprint %q", p.Dir, form)
				}
			}
		}
	})
}

func openRecord(t *testing.T, h *process) *record.Record {
	t.Helper()
	r, err := record.Open(filepath.Join(h.Dir, "data"))
	if err != nil {
		t.Fatal(err)
	}
	return r
}
