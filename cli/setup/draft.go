package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file has what tnode init and tnode join share. Both edit a draft of the configuration in
// memory, save it once everything is checked, and start the service.

// A draft is an edited configuration file, with the key and certificate files that it needs.
type draft struct {
	tool     *Tool
	path     string // absolute
	text     string
	config   conf.Config       // parsed from text by set
	warnings []string          // of the parser
	files    map[string][]byte // by path; only those that end in .crt are public
	systemd  bool              // the command manages the service tnoded

	inheritedNames  certs.Names // those that the inviting or the lost cluster has had
	addedNames      certs.Names // those that useCA has added to the CA
	withheldNames   certs.Names // those of addedNames that clients cannot use
	keepsOutgoingCA bool        // see outgoingCA
}

// openDraft reads the configuration file. If there is none, it starts from the template.
func openDraft(ctx context.Context, t *Tool) (*draft, error) {
	path, err := filepath.Abs(t.ConfigFile)
	if err != nil {
		return nil, fmt.Errorf("find configuration: %w", err)
	}

	d := &draft{tool: t, path: path, files: map[string][]byte{}}
	err = d.asOwner(func() error {
		text, err := textfile.ReadFile(path)
		d.text = cmp.Or(text, conf.File())
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read configuration: %w", err)
	}

	if path == conf.DefaultFile && !t.NoStart {
		d.systemd = exists("/run/systemd/system") && systemctl(ctx, "cat", "tnoded") == nil
	}
	if d.systemd && os.Geteuid() != 0 {
		return nil, errors.New("only root can configure and start the service; try sudo")
	}
	if err := checkConfigDir(filepath.Dir(path)); err != nil {
		return nil, fmt.Errorf("nothing was written: %w", err)
	}
	return d, nil
}

// checkConfigDir returns an error if dir is not writable, or would be lost with its container. Saving
// is too late to find that out, because tnode join has then spent its token.
func checkConfigDir(dir string) error {
	if err := mounts.CheckVolume(dir); err != nil {
		return err
	}
	if err := unix.Access(dir, unix.W_OK); errors.Is(err, unix.EROFS) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("write to directory %s: %w: run this command as root; in a container, also mount it without :ro", dir, err)
	}
	return nil // save creates a missing directory
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// set applies settings, and validates the result. It keeps the other lines of the file.
func (d *draft) set(settings ...conf.Setting) (err error) {
	d.text = conf.Edit(d.text, settings...)
	if d.config, d.warnings, err = node.ParseConfig(d.path, strings.NewReader(d.text)); err != nil {
		return &UsageError{fmt.Errorf("nothing was written: %w", err)}
	}
	return nil
}

// unset returns those of defaults whose key has no line in d.
func (d *draft) unset(defaults ...conf.Setting) []conf.Setting {
	return slices.DeleteFunc(defaults, func(s conf.Setting) bool { return conf.IsSet(d.text, s.Key) })
}

// isMember reports whether this host has bootstrapped or joined a cluster.
func (d *draft) isMember() bool {
	self, err := record.ReadIdentity(d.config.DataDir)
	return err == nil && self.Cluster != 0
}

// stopUnlessMember stops a service that still waits for a cluster with an earlier configuration.
// When a member restarts is the operator's decision.
func (d *draft) stopUnlessMember(ctx context.Context) error {
	if !d.systemd || d.isMember() {
		return nil
	}
	return systemctl(ctx, "stop", "tnoded")
}

// save writes each file atomically, and the configuration last. It reports whether any has changed.
func (d *draft) save() (changed bool, err error) {
	if _, rebuilds := d.files[d.markerPath()]; !rebuilds && !d.isMember() { // a rebuild was given up
		if err := d.removeMarker(); err != nil {
			return false, err
		}
	}

	for path, text := range d.files {
		changed = changed || !hasContent(path, text)
		if err := d.saveFile(path, text); err != nil {
			return false, err
		}
	}

	// The configuration names the other files, so it is written when they exist.
	changed = changed || !hasContent(d.path, []byte(d.text))
	return changed, d.asOwner(func() error { return replaceFile(d.path, d.text) })
}

// asOwner runs f as the owner of the configuration directory. If that is the service's user, as in the image, its
// links and its configuration could otherwise make root read or overwrite any file.
func (d *draft) asOwner(f func() error) error { return owner.Do(filepath.Dir(d.path), f) }

// saveFile writes one of d.files, so that the service can read it.
func (d *draft) saveFile(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if filepath.Dir(path) != filepath.Dir(d.path) { // the file of --ca-key, which only root reads
		return checkfile.Replace(path, text)
	}

	return d.asOwner(func() error {
		if filepath.Ext(path) == ".crt" {
			return replaceFile(path, string(text))
		}
		if err := checkfile.Replace(path, text); err != nil { // mode 0600
			return err
		}
		return owner.GiveKey(d.config.DataDir, path)
	})
}

func hasContent(path string, want []byte) bool {
	text, err := os.ReadFile(path)
	return err == nil && bytes.Equal(text, want)
}

// saveAndStart saves d, and reports whether the host now serves with it. Otherwise it prints the next step.
func (d *draft) saveAndStart(ctx context.Context) (serving bool, err error) {
	for _, w := range d.warnings {
		fmt.Fprintf(d.tool.Log, "%s: %s\n", d.path, w)
	}

	changed, err := d.save()
	if err != nil {
		return false, fmt.Errorf("write configuration: %w", err)
	}
	fmt.Fprintf(d.tool.Out, "Saved to %s. This host is %s.\n", d.path, d.config.EndPoint())
	d.adviseOnNames(d.tool.Out)

	if !d.systemd {
		fmt.Fprintf(d.tool.Out, "Next, start or restart it, with your service manager or with: tnode start -c %s\n", d.path)
		return false, nil
	}
	if err := d.stopUnlessMember(ctx); err != nil {
		return false, err
	}

	wasRunning := systemctl(ctx, "is-active", "tnoded") == nil
	// Enabling also runs the generator that grants the capabilities for serviceAddress.
	if err := systemctl(ctx, "enable", "--now", "--no-block", "tnoded"); err != nil {
		return false, err
	}

	if wasRunning && changed {
		fmt.Fprintln(d.tool.Out, `If another host must keep serving, wait until tnode status lists this one under "may fail".`)
		fmt.Fprintln(d.tool.Out, "Next, run: systemctl restart tnoded")
		return false, nil
	}
	err = d.tool.awaitServing(ctx, d.config)
	return err == nil, err
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

const (
	startTimeout      = 30 * time.Second
	startPollInterval = 100 * time.Millisecond
)

// awaitServing waits until the local host is a member and accepts statements.
func (t *Tool) awaitServing(ctx context.Context, config conf.Config) error {
	for deadline := time.Now().Add(startTimeout); ; {
		_, err := t.localStatus(ctx, config)
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || loop.Pause(ctx, startPollInterval) != nil {
			return fmt.Errorf("tnoded does not serve yet: %w\nSee tnode doctor and journalctl -u tnoded, and then repeat this command", err)
		}
	}
}

func (t *Tool) localStatus(ctx context.Context, config conf.Config) (*client.Status, error) {
	local, err := t.SocketClient(config)
	if err != nil {
		return nil, err
	}
	defer local.Close()
	return local.Status(ctx, config.EndPoint())
}

// replaceFile rewrites a file atomically. It keeps the mode, and as root also the owner.
func replaceFile(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), conf.FileName+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())

	mode := fs.FileMode(0o644)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
		if old, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
			if err := f.Chown(int(old.Uid), int(old.Gid)); err != nil {
				return err
			}
		}
	}

	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	return checkfile.Rename(f.Name(), path)
}
