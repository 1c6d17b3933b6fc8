// Package settings serves the settings that a cluster stores in its metadata.
package settings

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// refreshTimeout is how long a read waits for the mnode's leader.
const refreshTimeout = 2 * time.Second

// Host gives access to the metadata. *host.Host implements it.
type Host interface {
	View() *meta.View
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
}

// A Service reads and changes cluster settings. All fields are required. It is safe for concurrent use.
type Service struct {
	Host    Host
	MaxWait time.Duration // how long a change waits for the mnode's leader
	// Propagate returns once all responsive hosts have this host's View.
	Propagate func(context.Context)
	Audit     func(s access.Session, action string, objects ...string)
}

// Get returns the stored value of a setting, even a secret one. Without a leader, it returns the last
// value that this host knows.
func (s *Service) Get(ctx context.Context, name string) (string, error) {
	key, err := findKey(name)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	v, err := s.Host.Refresh(ctx)
	if err != nil {
		v = s.Host.View()
	}
	return v.Setting(key.Name), nil
}

// Set changes any setting. The caller must have checked that the client is the machine's root.
func (s *Service) Set(ctx context.Context, session access.Session, name string, change client.SettingChange) error {
	key, err := findKey(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.MaxWait)
	defer cancel()
	if err := s.Host.Exec(ctx, command.SetSetting{Name: key.Name, Value: change.Value, Previous: change.Previous}); err != nil {
		return err
	}
	s.Audit(session, fmt.Sprintf("set %s to '%s'", key.Name, key.Display(change.Value)))
	s.Propagate(ctx)
	return nil
}

func findKey(name string) (conf.ClusterKey, error) {
	key, ok := conf.FindClusterKey(name)
	if !ok {
		return key, meta.Errorf(errcode.Invalid, "%.40q is not a cluster setting: SHOW CLUSTER VARIABLES lists them; other keys are set in each host's configuration file", name)
	}
	return key, nil
}
