package status

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// closed refuses connections. A port that the test had released could go to its next server.
const closed = "127.0.0.1:1"

var at = time.Date(2026, 5, 1, 14, 2, 11, 0, time.UTC)

// healthyStatus returns the status of two healthy hosts with an arbitrator.
func healthyStatus() *client.Status {
	return &client.Status{
		Dnode: 1, EndPoint: "a.example.com:6030", Version: "3.3.6.0-tarbitrator", At: at, Started: at.Add(-100 * time.Hour),
		Cluster: "6917529027641081857", Level: 1, Service: "full", Mode: "sync", ModeSince: at.Add(-76*time.Hour - 5*time.Minute),
		Health: client.Health{
			Serving:   client.Answer{Level: client.LevelOK, Text: "all machines are online"},
			Data:      client.Answer{Level: client.LevelOK, Text: "every acknowledged row is on all its replicas"},
			Arriving:  client.Answer{Level: client.LevelOK, Text: "about 100 rows per second"},
			SwitchOff: client.Answer{Level: client.LevelOK, Text: "any one of dnode 1, dnode 2, arbitrator"},
			MayStop:   []string{"dnode 1", "dnode 2", "arbitrator"},
		},
		Machines: []client.Machine{
			{Name: "dnode 1", EndPoint: "a.example.com:6030", State: "ready", Leads: 4, Groups: 4},
			{Name: "dnode 2", EndPoint: "b.example.com:6030", State: "ready", Groups: 4},
			{Name: "arbitrator", EndPoint: "w.example.com:6042", State: "ready"},
		},
		Databases: []client.Database{
			{Replicas: 2, Vgroups: 1, Led: 1, Masters: []string{"dnode 1"}, Mode: "sync"},
			{Name: "plant", Replicas: 2, Vgroups: 4, Led: 4, Masters: []string{"dnode 1"}, Mode: "sync"},
		},
	}
}

// impaired returns answers with the given texts, in which no machine may stop.
func impaired(serving, data string) client.Health {
	return client.Health{
		Serving:   client.Answer{Level: client.LevelWarning, Text: serving},
		Data:      client.Answer{Level: client.LevelWarning, Text: data},
		SwitchOff: client.Answer{Level: client.LevelWarning, Text: "the next machine that fails may stop service"},
		Arriving:  healthyStatus().Health.Arriving,
	}
}

func TestScreen(t *testing.T) {
	for _, c := range []struct {
		name   string
		modify func(*client.Status)
	}{
		{"well", func(*client.Status) {}},
		{"other_away", func(s *client.Status) {
			s.Service, s.Mode, s.ModeSince = "degraded", "async", at.Add(-12*time.Second)
			s.Health = impaired("dnode 2 (b.example.com:6030) is offline; all databases have a master", "offline replicas are missing new rows; the oldest write with one copy is 12 s old")
			s.Machines[1].State, s.Machines[1].Reason, s.Machines[1].SeenSeconds = "offline", "status msg timeout", 12
			for i := range s.Databases {
				s.Databases[i].Mode = "async"
			}
			s.Failovers = []client.Failover{
				{
					At: at.Add(-12 * time.Second), From: "dnode 2", To: "dnode 1", Cause: "killed",
					LastContact: at.Add(-12131 * time.Millisecond), Milliseconds: 131,
				},
				{At: at.Add(-50 * time.Hour), To: "dnode 2", Cause: "unknown", Milliseconds: 4},
			}
			s.Alarms = []client.Alarm{
				{
					Code: "HOST_OFFLINE", Level: "warning", Object: "dnode 2", Title: "dnode 2 (b.example.com:6030)", Since: at.Add(-10 * time.Second),
					Description: "b.example.com:6030 is offline: status msg timeout", Action: "start tnode there; if it runs, look at its log and at the network between the hosts",
				},
				{
					Code: "ASYNC", Level: "warning", Object: "database plant", Since: at.Add(-10 * time.Second),
					Description: "what is acknowledged now is not on every replica: some are away", Action: "bring back dnode 2 (b.example.com:6030); what it missed is copied by itself",
				},
			}
		}},
		{"disk_full", func(s *client.Status) {
			s.Service = "degraded"
			s.Health = impaired("reads continue, but dnode 1 rejects writes to database plant", s.Health.Data.Text)
			for i := range s.Machines[:2] {
				s.Machines[i].Reason = "disk full: see the alarms"
				s.Alarms = append(s.Alarms, client.Alarm{
					Code: "DISK_FULL", Level: "critical", Object: s.Machines[i].Name, Since: at.Add(-time.Duration(i+1) * time.Minute),
					Description: "the disk of /var/lib/tnode is full: this host takes no more rows", Action: "free space there or make the disk larger; it heals by itself",
				})
			}
		}},
		{"no_master", func(s *client.Status) {
			s.Service, s.Mode, s.ModeSince = "none", "unknown", at.Add(-time.Hour)
			for i := range s.Machines[1:] {
				s.Machines[i+1].State, s.Machines[i+1].SeenSeconds = "offline", -1
			}
			s.Machines[0].Leads = 0
			s.Health = impaired("this host finds no master", "at least one vgroup has no master")
			for i := range s.Databases {
				s.Databases[i].Mode, s.Databases[i].Led, s.Databases[i].Masters = "unknown", 0, nil
			}
			s.Alarms = []client.Alarm{{
				Code: "CUT_OFF", Level: "critical", Object: "dnode 1", Since: at.Add(-time.Hour),
				Description: "this host reaches neither another host nor the arbitrator: they are down, or it is cut off",
				Action:      "look at the network of this machine, then at dnode 2 (b.example.com:6030) and the arbitrator (w.example.com:6042)",
			}}
		}},
		{"many_databases", func(s *client.Status) {
			s.Started, s.ModeSince = at.Add(-time.Minute), at.Add(-time.Minute)
			for i := range 20 {
				s.Databases = append(s.Databases, client.Database{
					Name: fmt.Sprintf("plant%d", i), Replicas: 2, Vgroups: 2, Led: 2, Masters: []string{"dnode 1", "dnode 2"}, Mode: "sync",
				})
			}
			last := &s.Databases[len(s.Databases)-1]
			last.Mode, last.Led, last.Masters, s.Service = "unknown", 1, []string{"dnode 1"}, "degraded"
			s.Health = impaired("a master is missing for database plant19", s.Health.Data.Text)
		}},
		{"under_way", func(s *client.Status) {
			s.Tasks = []client.Task{{Object: "dnode 2", Description: "restore dnode", Waiting: "an empty directory is to report from b.example.com:6030"}}
			for i := range 8 {
				s.Tasks = append(s.Tasks, client.Task{
					Object: fmt.Sprintf("vgroup %d", i+2), Description: "add replica", Waiting: "dnode 2 has 71234 of 1000000 entries", Since: at.Add(-40 * time.Second),
				})
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := healthyStatus()
			c.modify(s)
			got := Screen(s, screen.Paint{})
			for line := range strings.Lines(got) {
				if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > screen.Width {
					t.Errorf("line of %d characters is too long: %q", n, line)
				}
			}
			golden.Check(t, c.name+".golden", []byte(got))
		})
	}
}

func TestEqualAlarmsAreGrouped(t *testing.T) {
	s := healthyStatus()
	s.Alarms = []client.Alarm{{Code: "ASYNC", Level: "warning", Object: "metadata", Since: at, Description: "other", Action: "wait"}}
	for i := range 107 {
		s.Alarms = append(s.Alarms, client.Alarm{
			Code: "ASYNC", Level: "warning", Object: fmt.Sprintf("database d%03d", i), Since: at, Description: "same", Action: "wait",
		})
	}
	const want = `108, the most urgent first; tnode help ALARM explains each

ASYNC metadata, warning for 0 s
  other
  action: wait

ASYNC database d000, database d001, database d002 and 104 more, warning for 0 s
  same
  action: wait
`
	if got := Screen(s, screen.Paint{}); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
}

// Colours appear only if they are enabled, and they do not change the text.
func TestColours(t *testing.T) {
	s := healthyStatus()
	if got := Screen(s, screen.Paint{}); strings.Contains(got, "\x1b") {
		t.Errorf("escape sequences although colours are disabled:\n%q", got)
	}
	coloured := Screen(s, screen.Paint{Colours: true})
	if !strings.Contains(coloured, "\x1b[32mfully available\x1b[0m") {
		t.Errorf("no colours on a terminal:\n%q", coloured)
	}
	coloured = regexp.MustCompile("\x1b\\[[0-9]*m").ReplaceAllString(coloured, "")
	if want := Screen(s, screen.Paint{}); coloured != want {
		t.Errorf("without its colours it reads\n%s\nwant\n%s", coloured, want)
	}
}

// Print shows the first host that returns a status. If none does, it prefers an error response to
// a connection error.
func TestHostSelection(t *testing.T) {
	newHost := func(code int, body string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			fmt.Fprint(w, body)
		}))
		t.Cleanup(s.Close)
		return strings.TrimPrefix(s.URL, "http://")
	}
	good := newHost(http.StatusOK, `{"dnode":2,"service":"full","mode":"sync"}`)
	starting := newHost(http.StatusServiceUnavailable, `{"code":32,"desc":"this host is starting"}`)
	unauthorized := newHost(http.StatusUnauthorized, "Authentication failure")
	for _, c := range []struct {
		name  string
		hosts []string
		want  string // in the screen, or in the error
		code  int    // error code; zero if the error is not a server error
	}{
		{"one", []string{good}, "by   dnode 2", 0},
		{"third host responds", []string{closed, starting, good}, "by   dnode 2", 0},
		{"host is starting", []string{closed, starting}, "returned an error: this host is starting", client.CodeOutOfService},
		{"authentication failure", []string{unauthorized, closed}, "returned an error: Authentication failure", client.CodeAuthFailure},
		{"no host reachable", []string{closed}, "refused", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := client.DefaultConfig()
			config.EndPoints = c.hosts
			var out strings.Builder
			err := Print(context.Background(), config, &out)
			if err != nil {
				out.WriteString(err.Error())
			}
			if !strings.Contains(out.String(), c.want) {
				t.Errorf("got %q, want %q in it", out.String(), c.want)
			}
			var serverErr *client.Error
			if errors.As(err, &serverErr) != (c.code != 0) || c.code != 0 && serverErr.Code != c.code {
				t.Errorf("got %v, want an error of code %#x", err, c.code)
			}
		})
	}
}
