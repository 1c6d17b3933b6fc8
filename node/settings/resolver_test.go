package settings

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A step is "HOST: FILE", which starts a host with that file, or "set: NAME VALUE".
func TestPrecedence(t *testing.T) {
	for _, c := range []struct{ name, steps, key, onA string }{
		{"inherited", "a:; b:keep 5", "keep", "5, file of dnode 2"},
		{"inherited program", "a:; b:alertCommand /b", "alertCommand", "/b, file of dnode 2"},
		{"a restart keeps a statement", "a:keep 5; set:keep 7; a:keep 5", "keep", "7, cluster"},
		{"an edit wins", "a:; b:keep 5; set:keep 7; b:keep 6", "keep", "6, file of dnode 2"},
		{"so does a line with the default", "a:; set:keep 7; a:keep 3650", "keep", "3650, file of dnode 1"},
		{"a joining host undoes nothing", "b:keep 7; a:keep 5", "keep", "7, file of dnode 2"},
		{"DEFAULT overrides the file", "a:keep 5; set:keep", "keep", "3650, default"},
		{"a line is removed", "a:keep 5; b:keep 5; b:", "keep", "3650, default"},
		{"an overridden line is removed", "a:keep 5; set:keep 5; a:", "keep", "5, cluster"},
		{"own program", "b:alertCommand /b; a:alertCommand /a; b:alertCommand /c", "alertCommand", "/a, file of dnode 1"},
		{"root's program", "a:alertCommand /a; set:alertCommand /c", "alertCommand", "/c, cluster"},
		{"before a restart", "a:; set:electionTimeout 200ms", "electionTimeout", "500, cluster; '200ms' after a restart"},
		{"after a restart", "a:; set:electionTimeout 200ms; a:", "electionTimeout", "200, cluster"},
		{"zone", "set:timezone UTC; a:", "timezone", "UTC (+0000), cluster"},
		{"conflict", "set:electionTimeout 2s; a:failoverTimeout 300", "electionTimeout", "500, cluster; ignored on this host"},
		{"secret", "a:; set:gossipKey " + strings.Repeat("5e", 32), "gossipKey", ", cluster; '(set)' after a restart"},
	} {
		a, v := runSteps(t, c.steps)
		listed := map[string]string{}
		for _, row := range a.List(v) {
			source, _, _ := strings.Cut(row.Source, ":")
			listed[row.Name] = row.Value + ", " + source
		}
		if got := listed[c.key]; got != c.onA {
			t.Errorf("%s: got %q, want %q", c.name, got, c.onA)
		}
	}
}

func runSteps(t *testing.T, steps string) (a *Resolver, v *meta.View) {
	v = &meta.View{Cluster: meta.Cluster{ID: 1}, Dnodes: []meta.Dnode{{ID: 1, UUID: id.UUID{'a'}}, {ID: 2, UUID: id.UUID{'b'}}}}
	apply := func(c command.Command) {
		v = v.Clone()
		if err := (command.Envelope{Command: c}).Apply(v, v.Index+1, 1).Error(); err != nil {
			t.Fatal(err)
		}
	}
	loadZone := func(c conf.Config) (*time.Location, error) { return time.LoadLocation(c.Timezone) }
	hosts := map[string]*Resolver{}
	for step := range strings.SplitSeq(steps, "; ") {
		host, text, _ := strings.Cut(step, ":")
		if host == "set" {
			name, value, _ := strings.Cut(text, " ")
			apply(command.SetSetting{Name: name, Value: value})
			continue
		}
		file, _, err := conf.Parse("file", strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		file.FileText = text
		r, _ := NewResolver(file.Resolve(host), id.UUID{host[0]}, v, loadZone) // List shows the error
		hosts[host] = r
		apply(command.AdoptFile{Host: r.host, Values: r.file})
	}
	return hosts["a"], v
}

// SQL can admit a host, so the setting alone must not choose a program.
func TestAlertCommandOfAnotherHost(t *testing.T) {
	for _, c := range []struct {
		stored, own     string
		remoteAdmission bool
		runs            bool
	}{
		{"/bin/sh", "", true, false},
		{"/bin/sh", "/opt/alert", true, false},
		{"/etc/tnode/../../bin/sh", "", true, false},
		{"/etc/tnode/alert", "", true, true},
		{"/opt/alert", "/opt/alert", true, true},
		{"/opt/alert", "", false, true},
	} {
		file := conf.Default()
		file.AlertCommand, file.RemoteAdmission = c.own, c.remoteAdmission
		v := &meta.View{Settings: map[string]meta.Setting{"alertCommand": {Value: c.stored}}}
		r, err := NewResolver(file, id.UUID{1}, v, nil)
		if err != nil {
			t.Fatal(err)
		}
		if path, err := r.AlertCommand(v, "/etc/tnode"); (path != "") != c.runs || (err == nil) != c.runs {
			t.Errorf("%+v: got %q, %v", c, path, err)
		}
	}
}
