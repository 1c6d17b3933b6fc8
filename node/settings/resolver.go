package settings

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// A Resolver combines a host's configuration file with the settings in a View. It is safe for
// concurrent use.
type Resolver struct {
	host     id.UUID
	file     map[string]string // the cluster settings in the file
	started  conf.Config       // in force at the start
	shared   map[string]string // the values of started that must be equal on all hosts
	loadZone func(conf.Config) (*time.Location, error)
	last     atomic.Pointer[resolved] // a cache
}

type resolved struct {
	view        *meta.View
	config      conf.Config
	futureIsSet bool // maxFutureTime has a value
}

// NewResolver returns the Resolver of a host that starts with a file and a cached View. A stored value
// that conflicts with the file must not prevent a start, so it is ignored and reported in the error.
// The Resolver is valid even then.
func NewResolver(file conf.Config, host id.UUID, v *meta.View, loadZone func(conf.Config) (*time.Location, error)) (*Resolver, error) {
	r := &Resolver{host: host, file: file.ClusterValues(), started: file, shared: map[string]string{}, loadZone: loadZone}
	var ignored []error
	for _, k := range fileKeys {
		next, err := r.with(r.started, k, r.setting(v, k).Value)
		if err != nil {
			ignored = append(ignored, err)
			continue
		}
		r.started = next
	}
	for _, row := range r.started.Shared() {
		r.shared[row.Name] = row.Value
	}
	return r, errors.Join(ignored...)
}

// File returns the cluster settings in the host's file. The caller must not modify them.
func (r *Resolver) File() map[string]string { return r.file }

// fileKeys are the cluster settings that are also keys of the configuration file.
var fileKeys = slices.DeleteFunc(conf.ClusterKeys(), func(k conf.ClusterKey) bool { return !k.InFile() })

// with is like conf.Config.With, but checks that this host could start with the result.
func (r *Resolver) with(c conf.Config, k conf.ClusterKey, value string) (conf.Config, error) {
	next, err := c.With(k, value)
	if err != nil || next == c {
		return c, err
	}
	if next.Timezone != c.Timezone {
		if next.Zone, err = r.loadZone(next); err != nil {
			return c, err
		}
	}
	return next, next.Check()
}

// setting returns the value of k for this host. An edit of its file counts before the cluster has
// adopted it, so it also works without a leader.
func (r *Resolver) setting(v *meta.View, k conf.ClusterKey) meta.Setting {
	if k.Name == "balance" {
		switch v.Balance.Switch {
		case meta.BalanceOn:
			return meta.Setting{Value: "1"}
		case meta.BalanceOff:
			return meta.Setting{Value: "0"}
		}
	}
	s, stored := v.SettingsWith(r.host, r.file)[k.Name]
	if own, ok := r.file[k.Name]; ok && !stored && usesOwnLine(v, k, own) {
		return meta.Setting{Value: own, File: r.host}
	}
	return s
}

// usesOwnLine reports whether a host uses its line for k, for which v has no value.
func usesOwnLine(v *meta.View, k conf.ClusterKey, own string) bool {
	switch {
	case v.Cluster.ID == 0: // it has no metadata yet
		return true
	case k.Name == "arbitrator": // at level 3, it was unset when one of several hosts removed its line
		return own == v.Arbitrator.Configured
	}
	return k.AtStart // the line may make up for the machine's time zone; the host is refused if it differs
}

// Config returns the configuration that is in force while the host has v.
func (r *Resolver) Config(v *meta.View) conf.Config { return r.resolve(v).config }

func (r *Resolver) resolve(v *meta.View) *resolved {
	if last := r.last.Load(); last != nil && last.view == v {
		return last
	}
	c := r.started
	for _, k := range fileKeys {
		if k.AtStart {
			continue
		}
		if next, err := c.With(k, r.setting(v, k).Value); err == nil { // List reports the error
			c = next
		}
	}
	result := &resolved{v, c, r.setting(v, conf.ClusterKey{Name: conf.MaxFutureTime}).Value != ""}
	r.last.Store(result)
	return result
}

// ForMnode returns the settings that the mnode's leader uses and compares.
func (r *Resolver) ForMnode(v *meta.View) mnode.Settings {
	c, shared := r.Config(v), maps.Clone(r.shared)
	shared[plan.SettingArbitrator] = c.Arbitrator // the only one that changes after the start
	return mnode.Settings{NumOfMnodes: c.NumOfMnodes, OfflineThreshold: c.OfflineThreshold, Shared: shared}
}

// DatabaseDefaults returns the options of a new database for which CREATE DATABASE gives no value.
func (r *Resolver) DatabaseDefaults(v *meta.View) []sql.Setting {
	c := r.Config(v)
	return []sql.Setting{
		{Option: "replica", Ints: []int64{int64(cmp.Or(c.Replica, v.DefaultReplica()))}},
		{Option: "keep", Ints: []int64{int64(c.KeepDays) * 24 * 60}},
	}
}

// AlertCommand returns the program that this host may run for alerts, or "". configDir has its file.
//
// With remoteAdmission, a super user could admit a machine whose file names any program, such as a shell. Unless
// the file rules that out, the host runs only a program that its own root has chosen: in its file, or by placing it in configDir.
func (r *Resolver) AlertCommand(v *meta.View, configDir string) (string, error) {
	path := r.Config(v).AlertCommand
	if path == "" || path == r.file["alertCommand"] || r.started.TrustsOtherHosts() {
		return path, nil
	}
	if path != filepath.Join(configDir, filepath.Base(path)) {
		return "", fmt.Errorf("alertCommand %s is not run: name it in this host's configuration file, or use a program in %s",
			path, configDir)
	}
	return path, nil
}

// List returns the rows of SHOW CLUSTER VARIABLES. They have the values that are in force on this host.
func (r *Resolver) List(v *meta.View) (list []conf.Variable) {
	c := r.Config(v)
	for _, row := range c.Variables() {
		k, ok := conf.FindClusterKey(row.Name)
		if !ok {
			continue
		}

		s := r.setting(v, k)
		row.Source = source(v, s)
		if next, err := r.with(c, k, s.Value); err != nil {
			row.Source += fmt.Sprintf("; ignored on this host: %v", err)
		} else if next != c {
			row.Source += fmt.Sprintf("; '%s' after a restart", k.Display(next.Get(k)))
		}
		if own, ok := r.file[k.Name]; ok && own != s.Value && own != c.Get(k) {
			row.Source += fmt.Sprintf("; not '%s' as in this host's file", own)
		}
		if active := v.Arbitrator.EndPoint; k.Name == "arbitrator" && !namesArbitrator(row.Value, active) {
			row.Source += fmt.Sprintf("; the cluster uses '%s' instead", active)
		}
		list = append(list, row)
	}

	// Settings that are not keys of the configuration file have no row yet.
	for _, k := range conf.ClusterKeys() {
		if s := v.Settings[k.Name]; k.Doc != "" {
			list = append(list, conf.Variable{Name: k.Name, Value: k.Display(s.Value), Scope: "server", Info: k.Doc, Source: source(v, s)})
		}
	}
	return list
}

// namesArbitrator reports whether a value of the setting arbitrator agrees with the active one, which may be none.
func namesArbitrator(value, active string) bool {
	return value == active || slices.Contains(conf.Arbitrators(value), active)
}

func source(v *meta.View, s meta.Setting) string {
	if s.Value == "" {
		return "default"
	}
	if s.File.IsZero() {
		return "cluster"
	}
	if d, ok := v.DnodeOf(s.File); ok {
		return fmt.Sprintf("file of dnode %d", d.ID)
	}
	return "file of a former host"
}
