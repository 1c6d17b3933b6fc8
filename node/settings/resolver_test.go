package settings

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A step is "HOST: FILE", which starts a host with that file, or "set: NAME VALUE". The first step
// bootstraps the cluster. It may be "level3:" for a cluster at that level, which "level4:" upgrades.
func TestPrecedence(t *testing.T) {
	for _, c := range []struct{ name, steps, key, onA string }{
		{"the first host's file", "b:keep 5; a:", "keep", "5, file of dnode 1"},
		{"a joining host adds nothing", "a:; b:keep 5", "keep", "3650, default"},
		{"nor after its restart", "a:; b:keep 5; b:keep 5", "keep", "3650, default"},
		{"nor for itself", "b:; a:balance 0", "balance", "1, default; not '0' as in this host's file"},
		{"a joining host undoes nothing", "b:keep 7; a:keep 5", "keep", "7, file of dnode 1; not '5' as in this host's file"},
		{"nor does the removal of its line", "b:keep 7; a:keep 7; a:", "keep", "7, file of dnode 1"},
		{"a joining host's program", "b:alertCommand /b; a:alertCommand /a", "alertCommand", "/b, file of dnode 1; not '/a' as in this host's file"},
		{"a joining host's arbitrator", "b:; a:arbitrator w", "arbitrator", ", default; not 'w"},
		{"a joining host's zone", "a:; b:timezone Asia/Tokyo; a:", "timezone", ", default"},
		{"its own zone", "b:; a:timezone UTC; a:timezone UTC", "timezone", "UTC, file of dnode 2"},
		{"a restart keeps a statement", "a:keep 5; set:keep 7; a:keep 5", "keep", "7, cluster; not '5' as in this host's file"},
		{"an edit wins", "a:; b:keep 5; set:keep 7; b:keep 6", "keep", "6, file of dnode 2"},
		{"so does a line with the default", "a:; set:keep 7; a:keep 3650", "keep", "3650, file of dnode 1"},
		{"DEFAULT overrides the file", "a:keep 5; set:keep", "keep", "3650, default; not '5' as in this host's file"},
		{"one line is removed", "a:keep 5; b:keep 5; a:", "keep", "5, file of dnode 1"},
		{"the last line is removed", "a:keep 5; b:keep 5; a:; b:", "keep", "3650, default"},
		{"an overridden line is removed", "a:keep 5; set:keep 5; a:", "keep", "5, cluster"},
		{"a log of level 3 adds a first file", "level3:; a:; b:keep 5", "keep", "5, file of dnode 2"},
		{"but replaces nothing with it", "level3:; a:keep 7; b:keep 5", "keep", "7, file of dnode 1"},
		{"and removes a value with any line", "level3:; a:keep 5; b:keep 5; a:", "keep", "3650, default"},
		{"an upgrade keeps values", "level3:; a:; b:keep 5; level4:; a:", "keep", "5, file of dnode 2"},
		{"before a restart", "a:; set:electionTimeout 200ms", "electionTimeout", "500, cluster; '200ms' after a restart"},
		{"after a restart", "a:; set:electionTimeout 200ms; a:", "electionTimeout", "200, cluster"},
		{"zone", "a:; set:timezone UTC; a:", "timezone", "UTC (+0000), cluster"},
		{"conflict", "a:; set:electionTimeout 200ms; a:waitReplicaTimeout 300", "electionTimeout", "500, cluster; ignored on this host"},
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
	v = &meta.View{}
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
		switch host {
		case "set":
			name, value, _ := strings.Cut(text, " ")
			apply(command.SetSetting{Name: name, Value: value})
			continue
		case "level3":
			apply(command.BootstrapCluster{Cluster: 1, UUID: id.UUID{'a'}, Level: level.Third})
			continue
		case "level4":
			apply(command.SetLevel{Level: level.Fourth})
			continue
		}
		file, _, err := conf.Parse("file", strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		file.FileText = text
		r, _ := NewResolver(file.Resolve(host), id.UUID{host[0]}, v, loadZone) // List shows the error
		hosts[host] = r
		if v.Cluster.ID == 0 {
			apply(command.BootstrapCluster{Cluster: 1, UUID: r.host, Level: level.Newest, File: r.file})
		} else if _, member := v.DnodeOf(r.host); !member {
			apply(command.CreateDnode{EndPoint: host + ":1"})
			apply(command.AdmitDnode{EndPoint: host + ":1", UUID: r.host, Vouched: true})
		}
		apply(command.AdoptFile{Host: r.host, Values: r.file})
	}
	return hosts["a"], v
}

// At level 3, the arbitrator stayed while some file named it, although the setting was gone.
func TestUpgradeKeepsArbitrator(t *testing.T) {
	a, v := runSteps(t, "level3:; a:arbitrator w; b:arbitrator w; b:; level4:")
	v.Arbitrator.Configured = "w:6042"
	if got := a.ForMnode(v).Shared["arbitrator"]; got != "w:6042" {
		t.Errorf("got %q, want w:6042", got)
	}
}

// SQL can admit a host, so the setting alone must not choose a program.
func TestAlertCommandOfAnotherHost(t *testing.T) {
	for _, c := range []struct {
		stored, file string
		runs         bool
	}{
		{"/bin/sh", "", false},
		{"/bin/sh", "# remoteAdmission 0", false},
		{"/bin/sh", "remoteAdmission 1", false},
		{"/bin/sh", "alertCommand /opt/alert", false},
		{"/etc/tnode/../../bin/sh", "", false},
		{"/etc/tnode/alert", "", true},
		{"/opt/alert", "alertCommand /opt/alert", true},
		{"/opt/alert", "remoteAdmission 0", true},
	} {
		file, _, err := conf.Parse("tnode.cfg", strings.NewReader(c.file))
		if err != nil {
			t.Fatal(err)
		}
		file.FileText = c.file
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

// Any account may list the settings.
func TestListShowsNoSecret(t *testing.T) {
	const secret = "c2VjcmV0"
	v := &meta.View{Settings: map[string]meta.Setting{}}
	for _, k := range conf.ClusterKeys() {
		if k.Access == conf.Secret {
			v.Settings[k.Name] = meta.Setting{Value: secret}
		}
	}
	r, err := NewResolver(conf.Default(), id.UUID{1}, v, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range r.List(v) {
		if strings.Contains(row.Value+row.Source+row.Info, secret) {
			t.Errorf("the secret is in %+v", row)
		}
	}
}
