package rebuild

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/data/schedule"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
)

// A Service is a host's part in a rebuild. All fields are required. It is safe for concurrent use.
type Service struct {
	Cluster invite.Cluster
	Offer   func() (invite.Offer, error)
	MaxWait time.Duration // how long one change waits for the mnode's leader
	Awaited bool          // conf.Config.AwaitsRebuild

	Fingerprint func(*meta.View) string // of the Offer
}

// Save returns what a super user's backup of all databases holds besides them. If the cluster has a
// recovery key, the users lack their password hashes, and the seal holds manifestSum.
//
// newSchedule and the public recovery key newKey, unless they are empty, will be stored once this backup has succeeded.
func (s *Service) Save(manifestSum []byte, newSchedule, newKey string) (*backup.Rebuild, []backup.User, error) {
	v := s.Cluster.View()
	if newKey != "" {
		next := *v
		next.Settings = map[string]meta.Setting{}
		maps.Copy(next.Settings, v.Settings)
		next.Settings[conf.RecoveryKey] = meta.Setting{Value: newKey}
		v = &next
	}

	saved := &backup.Rebuild{Series: v.BackupSeries(), SessionSeed: v.SessionSeed(), Fingerprint: s.Fingerprint(v)}
	users := PlainUsers(v.Users)
	key := v.Setting(conf.RecoveryKey)
	if key == "" {
		return saved, users, nil
	}
	for i := range users {
		users[i].Hash, users[i].FastHash = "", ""
	}
	saved.KeyID = keyID(key)
	if len(manifestSum) > 0 {
		saved.MAC = mac(key, manifestSum)
	}

	host, err := s.Offer()
	if err != nil {
		return nil, nil, fmt.Errorf("save the settings: %w", err)
	}
	state := stateOf(v, host)
	state.ManifestSum = manifestSum
	if newSchedule != "" {
		state.Settings[conf.BackupSchedule] = newSchedule
		state.Settings["backupMaxAge"] = schedule.MaxAge(state.Settings["backupMaxAge"])
	}
	saved.Sealed, err = state.Seal(key)
	return saved, users, err
}

// PlainUsers returns the accounts that any super user may restore. It omits root, and makes administrators
// ordinary accounts, so that only root can ever appoint one.
func PlainUsers(all []meta.User) (users []backup.User) {
	for _, u := range all {
		saved := backup.User{
			Name:        u.Name,
			Hash:        u.Hash,
			FastHash:    u.FastHash,
			Default:     u.Default,
			Enabled:     u.Enabled,
			Sysinfo:     u.Sysinfo,
			CreateDB:    u.CreateDB,
			ImportUsers: u.ImportUsers,
		}
		for _, g := range u.Grants {
			saved.Grants = append(saved.Grants, backup.Grant(g))
		}
		if !u.IsRoot() {
			users = append(users, saved)
		}
	}
	return users
}

// unsavedSettings are restored by other means, or are only valid for the present machines.
var unsavedSettings = []string{
	"arbitrator", conf.EnrolKey, conf.CertificateNames, // in State.Host
	conf.BackupSeries, conf.SessionSeed, // in backup.Rebuild
	conf.AlertsTested, conf.Invitation, conf.Rebuilding, conf.ReportsSent,
}

func stateOf(v *meta.View, host invite.Offer) State {
	s := State{Cluster: v.Cluster.ID, Name: v.Cluster.Name, Taken: time.Now().UTC(), Host: host, Settings: map[string]string{}}
	for _, k := range conf.ClusterKeys() {
		savedElsewhere := k.AtStart || slices.Contains(unsavedSettings, k.Name)
		if value := v.Setting(k.Name); value != "" && !savedElsewhere {
			s.Settings[k.Name] = value
		}
	}
	s.Settings[conf.Predecessor] = v.SuccessorToken()

	for _, r := range v.Rollups() {
		s.Streams = append(s.Streams, r.SQL())
	}
	for _, d := range v.CurrentDnodes() {
		s.Host.Hosts[d.EndPoint] = d.Labels.String() // the Offer has those of the files, which ALTER DNODE overrides
	}
	s.Records.PrimarySite = v.Placement.Primary
	for _, a := range v.Alarms {
		s.Alarms = append(s.Alarms, a.SQL())
	}

	s.Records.Users, s.Records.DroppedUsers = v.Users, v.DroppedUsers
	s.Records.NewDatabases = map[string][]string{}
	for _, p := range v.Pipes {
		p.Sink = v.SinkOf(p)
		s.Records.Pipes = append(s.Records.Pipes, p)
		for _, db := range v.Databases {
			if db.IsNewTo(p) {
				s.Records.NewDatabases[p.Name] = append(s.Records.NewDatabases[p.Name], db.Name)
			}
		}
	}
	for _, db := range v.Databases {
		if db.ReadOnly {
			s.Records.ReadOnly = append(s.Records.ReadOnly, db.Name)
		}
	}
	return s
}

// InProgress returns an error during a rebuild. Clients then get that error and retry, whereas some
// would discard their rows if their account or database were missing.
func (s *Service) InProgress() error {
	if !s.Cluster.View().IsRebuilding(s.Awaited) {
		return nil
	}
	return errors.New("the cluster is being rebuilt from a backup: if tnode init --from was interrupted, repeat it")
}

// Restore creates the missing accounts and pipes of r, and sets root's password. The pipes are stopped.
// It omits what refers to a missing database or site. It is idempotent, and fails unless a rebuild is in progress.
func (s *Service) Restore(ctx context.Context, r Records) error {
	if s.InProgress() == nil {
		return meta.Errorf(errcode.Conflict, "restore accounts and pipes: the cluster is not being rebuilt; use tnode init --from")
	}
	v := s.Cluster.View()
	for _, name := range r.ReadOnly {
		if err := s.exec(ctx, command.SetReadOnly{Database: name, On: true}, errcode.NoDatabase); err != nil {
			return fmt.Errorf("restore READONLY of %s: %w", name, err)
		}
	}
	if drops := command.PlanDrops(v, r.DroppedUsers); len(drops.Dropped) > 0 { // before the accounts, which may reuse the names
		if err := s.exec(ctx, drops); err != nil {
			return fmt.Errorf("restore the list of dropped users: %w", err)
		}
	}
	for _, u := range r.Users {
		if err := s.exec(ctx, userCommand(v, u), errcode.UserExists); err != nil {
			return fmt.Errorf("restore user %s: %w", u.Name, err)
		}
	}
	for _, p := range r.Pipes {
		if err := s.exec(ctx, pipeCommand(p, r.NewDatabases[p.Name])); err != nil {
			return fmt.Errorf("restore pipe %s: %w", p.Name, err)
		}
	}
	if slices.Contains(v.Sites(), r.PrimarySite) {
		if err := s.exec(ctx, command.SetPrimarySite{Site: r.PrimarySite}); err != nil {
			return fmt.Errorf("restore the primary site: %w", err)
		}
	}
	return nil
}

// exec runs c. It ignores a rejection with one of the harmless codes.
func (s *Service) exec(ctx context.Context, c command.Command, harmless ...uint16) error {
	ctx, cancel := context.WithTimeout(ctx, s.MaxWait)
	defer cancel()
	err := s.Cluster.Exec(ctx, c)
	if rejected, ok := errors.AsType[*meta.Error](err); ok && slices.Contains(harmless, rejected.Code) {
		return nil
	}
	return err
}

func userCommand(v *meta.View, u meta.User) command.Command {
	if u.IsRoot() {
		return command.AlterUser{Name: u.Name, Hash: u.Hash, FastHash: u.FastHash, Default: u.Default}
	}
	lacksDatabase := func(g meta.Grant) bool {
		_, exists := v.Database(g.Database)
		return g.Database != "" && !exists
	}
	account := command.Account{Enable: &u.Enabled, Sysinfo: &u.Sysinfo, CreateDB: &u.CreateDB, ImportUsers: &u.ImportUsers, Super: &u.Super}
	return command.RestoreUser{
		User:   command.CreateUser{Name: u.Name, Hash: u.Hash, FastHash: u.FastHash, Default: u.Default, Account: account},
		Grants: slices.DeleteFunc(slices.Clone(u.Grants), lacksDatabase),

		Created: u.Created, Sharing: u.Sharing,
	}
}

func pipeCommand(p meta.Pipe, newDatabases []string) command.Command {
	sink := p.Sink
	return command.CreatePipe{
		Name: p.Name, Lenient: true, Stopped: true, Suffix: p.Suffix, NoRemovals: p.NoRemovals, NewDatabases: newDatabases,
		Change: command.PipeChange{
			All: p.All, Databases: p.Databases, Forwarding: new(!p.OwnOnly), Users: &p.Users, Merge: &p.Merge,
			Hosts: sink.URLs, User: sink.User, Password: sink.Password, CA: &sink.CA, Interval: &sink.Interval,
		},
	}
}
