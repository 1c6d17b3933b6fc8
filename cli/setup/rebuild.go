package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file implements tnode init --from, which configures the first host of a new cluster like a lost one,
// and restores a backup into it.
//
// Invariant: it changes only a cluster that it has created, and only until it has finished. Until the host
// serves, the file conf.RebuildMarker identifies that cluster. Afterwards, the setting conf.Rebuilding does.

func (d *draft) markerPath() string { return filepath.Join(filepath.Dir(d.path), conf.RebuildMarker) }

func (d *draft) removeMarker() error {
	if err := os.Remove(d.markerPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// rebuildID is the content of both markers. It keeps a repeated command from mixing the backups of two sites.
func rebuildID(o *backups.Origin) string { return fmt.Sprint(uint64(o.Series)) }

func rebuildSite(ctx context.Context, d *draft) error {
	origin, err := d.tool.readOrigin()
	if err != nil {
		return fmt.Errorf("nothing was written: %w", err)
	}
	if err := d.set(d.tool.settings()...); err != nil { // isMember needs dataDir
		return err
	}

	if d.isMember() {
		err = checkResumable(ctx, d, origin)
	} else {
		err = startFromOrigin(ctx, d, origin)
	}
	if err != nil {
		return err
	}
	if !d.systemd && !d.isMember() {
		fmt.Fprintln(d.tool.Out, "Then repeat this command, which restores the backup.")
		return nil
	}

	fmt.Fprintf(d.tool.Out, "Restoring the state of %s. Clients are refused until that is done.\n",
		origin.Taken.Local().Format(time.DateTime))
	withheld, err := withholdShared(origin)
	if err != nil {
		return err
	}
	gaps := restoreOrigin(ctx, d, origin)
	if gaps != nil && !errors.As(gaps, new(backups.GapsError)) {
		return fmt.Errorf("%w\nTo resume the rebuild, repeat this command unchanged", gaps)
	}
	return errors.Join(gaps, adviseAfterRebuild(ctx, d, origin, withheld))
}

// readOrigin opens the backup with the recovery key, unless the operator has chosen to continue without it.
func (t *Tool) readOrigin() (*backups.Origin, error) {
	askKey := t.RecoveryKey
	if t.WithoutKey {
		askKey = nil
	}
	o, err := backups.New(nil, os.Stderr).ReadOrigin(t.From, askKey)
	if err == nil || o == nil {
		return o, err
	}
	return nil, fmt.Errorf("%w\nWithout the key, only these databases and their streams can be restored: %s.\n"+
		"Accounts, settings, alerts, pipes and the CA cannot, so clients must be set up again.\n"+
		"To accept that, add --without-key, and the hosts and flags of a new cluster", err, printable.Escape(strings.Join(o.Databases,
		", ")))
}

// checkResumable returns an error unless this host's cluster is an unfinished rebuild of o.
func checkResumable(ctx context.Context, d *draft, o *backups.Origin) error {
	if hasContent(d.markerPath(), []byte(rebuildID(o))) {
		return nil
	}

	self, err := record.ReadIdentity(d.config.DataDir)
	if err != nil {
		return err
	}
	cluster, _, err := d.tool.DialRunning()
	if err != nil {
		return fmt.Errorf("nothing was written: this host is already in a cluster: %w", err)
	}
	defer cluster.Close()
	if current, err := cluster.Setting(ctx, conf.Rebuilding); err != nil || current == rebuildID(o) {
		return err
	}
	return fmt.Errorf("nothing was written: this host is already in cluster %d. "+
		"To add a host, run tnode invite; to get rows back, tnode restore.\n"+
		"Only if that cluster has nothing that you need: stop tnode, move the contents of dataDir aside, "+
		"run tarbitrator forget --force %[1]d on its arbitrator, and repeat this command", uint64(self.Cluster))
}

// startFromOrigin configures and starts the first host, after all checks have passed.
func startFromOrigin(ctx context.Context, d *draft, o *backups.Origin) (err error) {
	lost := doctor.LostCluster{ID: o.Cluster}
	if o.State == nil {
		err = applyArguments(ctx, d)
	} else {
		lost.Hosts = slices.Sorted(maps.Keys(o.State.Host.Hosts))
		if err := d.set(savedSettings(d, o.State)...); err != nil {
			return err
		}
		lost.Arbitrators = conf.Arbitrators(d.config.Arbitrator)
		err = applyState(ctx, d, o.State)
	}
	if err != nil {
		return err
	}
	if !d.isFirst() {
		return usage(errors.New("nothing was written: list this host first"))
	}

	// Check the old addresses and the new ones: a machine of the lost cluster may still run at either.
	lost.Hosts = union(lost.Hosts, []string{d.config.FirstEp, d.config.SecondEp})
	if address, err := conf.ParseServiceAddress(d.config.ServiceAddress); err == nil { // this host would take it
		_, port, _ := net.SplitHostPort(d.config.FirstEp)
		lost.Hosts = append(lost.Hosts, net.JoinHostPort(address.Addr().String(), port))
	}
	lost.Arbitrators = union(lost.Arbitrators, conf.Arbitrators(d.config.Arbitrator))
	if lost.EnrolKey, err = d.enrolKey(); err != nil {
		return err
	}

	if d.config.Arbitrator != "" && d.tool.Arbitrator == "" {
		fmt.Fprintf(d.tool.Out, "Using the arbitrator %s. For another one, add --arbitrator.\n", printable.Escape(d.config.Arbitrator))
	}
	fmt.Fprintln(d.tool.Out, "Checking that the old hosts are gone.")
	if err = lost.Check(ctx, d.config); err == nil {
		err = completeInit(ctx, d)
	}
	if err == nil && !d.systemd { // completeInit allows a new cluster to start its arbitrator later
		err = doctor.ProbeArbitrators(ctx, d.config, lost.EnrolKey)
	}
	if err != nil {
		return fmt.Errorf("nothing was written: %w", err)
	}

	d.files[d.markerPath()] = []byte(rebuildID(o))
	_, err = d.saveAndStart(ctx)
	return err
}

// union returns the distinct texts of a and b, without the empty one.
func union(a, b []string) []string {
	all := slices.DeleteFunc(slices.Concat(a, b), func(text string) bool { return text == "" })
	slices.Sort(all)
	return slices.Compact(all)
}

// savedSettings returns the lines of the lost cluster's configuration.
func savedSettings(d *draft, s *rebuild.State) []conf.Setting {
	isOmitted := func(line conf.Setting) bool { // root gets its saved password
		return line.Key == "defaultPassword" || line.Key == "httpPort" && conf.IsSet(d.text, line.Key)
	}
	return append(slices.DeleteFunc(slices.Clone(s.Host.Settings), isOmitted), conf.Setting{Key: "clusterName", Value: s.Name})
}

// applyState gives d the hosts and the key files of the lost cluster. The command line takes precedence.
func applyState(ctx context.Context, d *draft, s *rebuild.State) (err error) {
	if len(d.tool.Hosts) > 0 {
		err = applyArguments(ctx, d)
	} else {
		err = applySavedHosts(ctx, d, slices.Sorted(maps.Keys(s.Host.Hosts)))
	}
	if err != nil {
		return err
	}

	if err := d.set(d.unset(conf.Setting{Key: "labels", Value: s.Host.Hosts[d.config.EndPoint()]})...); err != nil {
		return err
	}
	if s.Host.OwnCertificate && !d.config.UsesTLS() && !d.tool.TLS {
		return errOwnCertificate
	}
	if err := keepOldNames(d, s.Host); err != nil {
		return err
	}

	files := maps.Clone(s.Host.Files)
	if d.tool.IsSet("enrol-key") {
		delete(files, "enrolKey")
	}
	if d.tool.IsSet("ca-key") {
		delete(files, "tlsCAKey")
	}
	return inheritFiles(d, files)
}

// keepOldNames adds the names of the lost cluster to tlsNames, so that its clients can verify the new one from the first start.
func keepOldNames(d *draft, lost invite.Offer) error {
	if _, hadCA := lost.Files["tlsCAKey"]; !hadCA || d.config.TLSCert != "" {
		return nil
	}
	d.inheritedNames = lost.Names
	if len(lost.Names) == 0 { // an older backup lists only the hosts
		for host := range lost.Hosts {
			d.inheritedNames = d.inheritedNames.With(withoutPort(host))
		}
	}

	inUse := d.config.CertificateNames()
	old := slices.DeleteFunc(slices.Clone(d.inheritedNames), func(name string) bool { return slices.Contains(inUse, name) })
	return d.addTLSNames(old.String())
}

// applySavedHosts makes this machine the first host, whichever it was before.
// As in tnode join, the saved port applies only if the operator has set none.
func applySavedHosts(ctx context.Context, d *draft, hosts []string) error {
	hasOwnPort, port := conf.IsSet(d.text, "serverPort"), fmt.Sprint(d.config.ServerPort)
	if err := applyHosts(ctx, d, hosts); err != nil {
		return err
	}
	if hasOwnPort {
		if err := d.set(conf.Setting{Key: "serverPort", Value: port}); err != nil {
			return err
		}
	}

	self := d.config.EndPoint()
	former := net.JoinHostPort(d.config.FQDN, portOf(d.config.FQDN, hosts))
	settings := []conf.Setting{{Key: "firstEp", Value: self}}
	if i := slices.IndexFunc(hosts, func(host string) bool { return host != self && host != former }); i >= 0 {
		settings = append(settings, conf.Setting{Key: "secondEp", Value: hosts[i]})
	}
	return d.set(settings...)
}

// restoreOrigin fills the cluster of the local host. Its errors are those of backups.Tool.Rebuild.
func restoreOrigin(ctx context.Context, d *draft, o *backups.Origin) error {
	if err := d.tool.awaitServing(ctx, d.config); err != nil {
		return err
	}
	cluster, err := d.tool.SocketClient(d.config)
	if err != nil {
		return err
	}
	defer cluster.Close()

	// Store the setting before removing the file, so that one of them identifies the cluster after a crash.
	if err := cluster.SetSetting(ctx, conf.Rebuilding, rebuildID(o)); err != nil {
		return err
	}
	if err := d.removeMarker(); err != nil {
		return err
	}

	if o.State != nil {
		for _, given := range d.tool.settings() { // the command line takes precedence
			key, _ := conf.FindClusterKey(given.Key)
			delete(o.State.Settings, key.Name)
		}
	}
	return backups.New(cluster, os.Stderr).Rebuild(ctx, o)
}

func adviseAfterRebuild(ctx context.Context, d *draft, o *backups.Origin, withheld []string) error {
	w := printable.NewWriter(d.tool.Out)
	var joinFlags []string
	if o.State == nil {
		fmt.Fprintln(w, "The databases are restored. Run tnode password, and the steps that tnode doctor lists.")
		if len(o.Sealed) == 0 {
			fmt.Fprintf(w, "Only if no stranger could write to the backup, restore its accounts: "+
				"tnode restore --users --without-key %s\n", o.Path)
		}
	} else {
		adviseOnState(w, d.config, o.State, withheld)
		if labels := o.State.Host.Hosts[d.config.SecondEp]; labels != "" {
			joinFlags = []string{"--set", "labels=" + labels}
		}
	}

	if d.config.SecondEp == "" || !d.tool.isOnlyHost(ctx, d.config) {
		return nil
	}
	fmt.Fprintln(w, "All rows have one copy until the second host has joined.")
	return d.tool.Invite(ctx, joinFlags...)
}

// adviseOnState prints what a rebuild has restored from the sealed state s. It then prints the steps that are left to the
// operator: scheduling backups, resuming pipes, labelling renamed hosts and setting the primary site.
func adviseOnState(w io.Writer, config conf.Config, s *rebuild.State, withheld []string) {
	switch {
	case len(withheld) > 0:
		fmt.Fprintf(w, "The accounts, settings and alerts are restored. The backup is not from the schedule's directory, "+
			"so this may be a rehearsal.\nIf this is the real site, run:\n  %s\n"+
			"If it is a rehearsal, remove its alerts and start none of its pipes: they reach the real recipients and sinks.\n",
			strings.Join(withheld, "\n  "))
	case s.Settings[conf.BackupSchedule] == "":
		fmt.Fprintln(w, "The accounts, settings and alerts are restored. The backup has no schedule: run tnode backup schedule DIR.")
	default:
		fmt.Fprintln(w, "The accounts, settings, alerts and backup schedule are restored.")
	}
	fmt.Fprintln(w, "A collector that was added after this backup is refused: see tnode help repair/restore#newer-collectors")
	for _, p := range s.Records.Pipes {
		fmt.Fprintf(w, "Pipe %s is stopped, because its sink may have newer rows: "+
			"see tnode help sites/replication-operations#rejoin-after-a-rebuild\n", p.Name)
	}

	// A rebuild restores the labels of only the first two hosts, and only if their endpoints are unchanged.
	for _, host := range slices.Sorted(maps.Keys(s.Host.Hosts)) {
		returns := host == config.EndPoint() || host == config.SecondEp
		if labels := s.Host.Hosts[host]; labels != "" && !returns {
			fmt.Fprintf(w, "For the host that takes the place of %s, run ALTER DNODE n LABELS '%s' with its number.\n", host, labels)
		}
	}

	// A rebuild restores the primary site only if this host is in that site.
	site, _, _ := conf.ParseLabels(config.Labels) // cannot fail: the host has validated the labels at its start
	if primary := s.Records.PrimarySite; primary != "" && primary != site {
		fmt.Fprintf(w, "Once site %s has a host, run ALTER CLUSTER PRIMARY SITE '%[1]s'.\n", primary)
	}
}
