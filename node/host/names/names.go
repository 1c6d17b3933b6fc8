// Package names keeps the names at which clients reach a cluster that has its own CA.
//
// The setting conf.CertificateNames holds every name that a host has been configured with, so it keeps those
// of renamed and removed hosts. Each host adds the names in its own configuration file, serves all of them, and
// keeps its ca.crt up to date. No statement and no client can add a name.
//
// Invariant: the file with the CA's key never changes. The newest ca.crt is a function of that file and the setting.
package names

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// retryDelay is the pause after a failure, and limits the wait for the mnode's leader.
const retryDelay = 2 * time.Second

// Stored returns the names that the cluster has had. There are none below level.Fifth.
func Stored(v *meta.View) certs.Names { return certs.ParseNames(v.Setting(conf.CertificateNames)) }

// Served returns the names that a host with the configuration c serves.
func Served(v *meta.View, c conf.Config) certs.Names { return Stored(v).With(c.CertificateNames()...) }

// CheckAddable returns an error if the cluster cannot get the names that ca lacks, because it stores
// none below level.Fifth. The view of a machine that is in no cluster allows them.
func CheckAddable(v *meta.View, ca *certs.CA, names certs.Names) error {
	added := ca.Lacks(names)
	if len(added) > 0 && v.Level != level.None && !v.Level.Has(level.Fifth) {
		return fmt.Errorf("cannot add %s to the CA before all hosts are upgraded: see tnode help operate/upgrade", added)
	}
	return nil
}

// Host gives access to the metadata. *host.Host implements it.
type Host interface {
	View() *meta.View
	Watch() <-chan struct{}
	Exec(ctx context.Context, c command.Command) error
}

// A Keeper is one host's part in keeping the names. All exported fields are required.
type Keeper struct {
	Host   Host
	Config conf.Config
	CA     *certs.CA
	Serve  func(certs.Names) // makes the client port serve these names
	Log    *slog.Logger

	fileError atomic.Pointer[error] // why ca.crt is out of date; nil if it is not
}

// Run follows the metadata until ctx ends, and then returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	var current certs.Names
	for ctx.Err() == nil {
		changed := k.Host.Watch()
		v := k.Host.View()
		names := Served(v, k.Config)

		// Before a joining host has a view, its file has names that it does not know yet.
		outdated := !slices.Equal(names, current) || k.fileError.Load() != nil
		if outdated && v.Level != level.None {
			if !slices.Equal(names, current) {
				k.Log.Info("serving certificates", "names", names.String())
			}
			current = names
			k.Serve(names)
			if err := k.updateFile(names); err != nil {
				k.fileError.Store(&err)
			} else {
				k.fileError.Store(nil)
			}
		}

		err := k.store(ctx, v, names)
		if err != nil {
			k.Log.Debug("storing the names of this host failed", "err", err)
		}
		var retry <-chan time.Time
		if err != nil || k.fileError.Load() != nil {
			retry = time.After(retryDelay)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
	return nil
}

// store makes names the value of the setting, unless another host has changed it since v.
func (k *Keeper) store(ctx context.Context, v *meta.View, names certs.Names) error {
	previous := v.Setting(conf.CertificateNames)
	if previous == names.String() || !v.Level.Has(level.Fifth) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, retryDelay)
	defer cancel()
	return k.Host.Exec(ctx, command.SetSetting{Name: conf.CertificateNames, Value: names.String(), Previous: &previous})
}

// updateFile writes the CA's certificate for names to ca.crt. That also removes a CA which this one has replaced.
func (k *Keeper) updateFile(names certs.Names) error {
	path := k.Config.CACertFile()
	old, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // tlsCAKey was set by hand
	}
	if err != nil {
		return err
	}
	ca, err := k.CA.With(names)
	if err != nil {
		return err
	}
	_, awaitsRestart := ca.Others(old) // tnode init or tnode join has installed a new CA
	if awaitsRestart || bytes.Equal(old, ca.Cert()) {
		return nil
	}

	// The directory belongs to root, so the file cannot be replaced by a rename. The next start repairs a torn write.
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(ca.Cert())
	return errors.Join(err, f.Truncate(int64(len(ca.Cert()))), f.Sync(), f.Close())
}

// Findings returns an alarm if ca.crt is out of date. host is the object of the alarm. It is safe for concurrent use.
func (k *Keeper) Findings(host string) []alarm.Finding {
	err := k.fileError.Load()
	if err == nil {
		return nil
	}
	return []alarm.Finding{{
		Code:        alarm.CertificateBroken,
		Object:      host,
		Description: fmt.Sprintf("its copy of the CA's certificate is out of date, and must not be given to clients: %v", *err),
		Action:      "run tnode init on that host, which updates the file",
	}}
}
