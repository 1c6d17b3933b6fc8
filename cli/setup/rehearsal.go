package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/data/schedule"
)

// This file keeps a rebuild from a copy of the backups, which may be a rehearsal, away from what the real site uses.
// Such a rebuild gets no schedule, which would write into the real series, and no heartbeat, which would hide an outage
// of the real site. It keeps its alerts, so that BACKUP_OVERDUE reaches the operator of a real one.

// withholdShared removes those settings from o, unless o lies in the directory of its schedule. It returns the commands
// that restore them.
func withholdShared(o *backups.Origin) (commands []string, _ error) {
	if o.State == nil || o.State.Settings[conf.BackupSchedule] == "" {
		return nil, nil
	}
	settings := o.State.Settings
	s, err := schedule.Parse(settings[conf.BackupSchedule])
	if err != nil || liesIn(o.Path, s.Dir) {
		return nil, err
	}

	delete(settings, conf.BackupSchedule)
	flags := fmt.Sprintf("--at %s --keep %d", shellWord(s.At), s.Keep)
	if s.LocalDisk {
		flags += " --local-disk"
	}
	commands = []string{"tnode backup schedule " + flags + " " + shellWord(s.Dir)}

	targets, err := notify.DecodeTargets(settings[conf.AlertTargets])
	for _, t := range targets {
		if t.Heartbeat {
			commands = append(commands, "tnode alerts add --heartbeat "+shellWord(t.URL))
		}
	}
	if len(commands) > 1 {
		settings[conf.AlertTargets] = notify.EncodeTargets(slices.DeleteFunc(targets, func(t notify.Target) bool { return t.Heartbeat }))
	}
	return commands, err
}

// liesIn reports whether path is dir or is below it, by whatever links or mounts either is reached.
func liesIn(path, dir string) bool {
	want, err := os.Stat(dir)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	for child := ""; err == nil && path != child; child, path = path, filepath.Dir(path) {
		if found, err := os.Stat(path); err == nil && os.SameFile(found, want) {
			return true
		}
	}
	return false
}

var plainWord = regexp.MustCompile(`^[\w./:-]+$`)

// shellWord returns text as one word of a shell command.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
