package notify

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file has the state of a courier that survives a restart. Each of its two files exists only while it is needed:
//
//	undelivered-TARGET   an empty marker: the last delivery has failed
//	uncleared-TARGET     the alarms that were sent as raised, and whose end this machine has yet to send
//
// Machines rarely lose power in the same second, so the last one reports the others and then stops too.
// The list lets it send the ends afterwards. It never suppresses an alert: an alarm that is still active is sent again.

const unclearedPrefix = "uncleared-"

var unclearedMagic = checkfile.Magic{'T', 'A', 'R', 'U', 'N', 'C', 'L', '1'}

func (c *courier) markerPath() string {
	return filepath.Join(c.n.Dir, "undelivered-"+c.target.Name())
}

func (c *courier) unclearedPath() string {
	return filepath.Join(c.n.Dir, unclearedPrefix+c.target.Name())
}

// ForgetUncleared removes the lists of all targets from dir, which is a [Notifier.Dir], so that the next Notifier
// sends no end of an earlier alarm. It is for a machine that has lost the state from which it would find those
// alarms again. No Notifier may be running, and the caller syncs dir.
func ForgetUncleared(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), unclearedPrefix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// load reads the state that the previous process has saved.
func (c *courier) load() {
	if _, err := os.Stat(c.markerPath()); err == nil {
		c.marked = true
		c.undelivered = errors.New("the last delivery before the restart failed")
	}

	var uncleared []alarm.Notified
	content, err := checkfile.Read(c.unclearedPath(), unclearedMagic)
	if err == nil {
		err = json.Unmarshal(content, &uncleared)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Warn("reading the state of an alert target failed; alarms from before the restart are not reported as cleared", "err", err)
	}

	c.savedUncleared = uncleared
	c.uncleared.Store(&uncleared)
	c.restoredLedger.Adopt(uncleared)
}

// sendRestored sends the end of an alarm from before the restart, and reports whether one was due.
func (c *courier) sendRestored(ctx context.Context, duty Duty, active []alarm.Alarm) bool {
	if duty.Leader == "" { // the findings of the other hosts are missing
		c.informedSince = time.Now()
	}

	var mayLast []alarm.Alarm
	for _, sent := range c.restoredLedger.Notified() {
		a := sent.Alarm()
		switch {
		case c.clusterLedger.IsNotified(a), c.localLedger.IsNotified(a): // that ledger sends the end
			c.restoredLedger.Forget(a)
		case hasAlarm(active, a.Object, a.Code), time.Since(c.informedSince) < a.Code.RedetectionTime():
			mayLast = append(mayLast, a)
		}
	}
	mayLast = append(mayLast, ofOfflineHosts(&c.restoredLedger, active)...)
	return c.sendNext(ctx, &c.restoredLedger, mayLast)
}

// listUncleared returns the alarms whose end the next process would have to send.
func (c *courier) listUncleared() []alarm.Notified {
	list := append(c.restoredLedger.Notified(), c.localLedger.Notified()...)
	if c.ownsClusterLedger {
		list = append(list, c.clusterLedger.Notified()...)
	}
	return slices.DeleteFunc(list, func(sent alarm.Notified) bool { return !alarm.Redetected.In(sent.Alarm().Finding) })
}

// keepSaved updates the files until ctx ends.
func (c *courier) keepSaved(ctx context.Context) {
	for range loop.Every(ctx, pollInterval) {
		c.save(c.isUndelivered(), *c.uncleared.Load())
	}
	c.save(c.isUndelivered(), *c.uncleared.Load())
}

// save writes or removes the files whose state has changed. It does not repeat a failed attempt.
func (c *courier) save(undelivered bool, uncleared []alarm.Notified) {
	if err := errors.Join(c.saveMarker(undelivered), c.saveUncleared(uncleared)); err != nil {
		c.log.Warn("saving the state of an alert target failed", "err", err)
	}
}

func (c *courier) saveMarker(undelivered bool) error {
	if undelivered == c.marked {
		return nil
	}
	c.marked = undelivered

	if !undelivered {
		return os.RemoveAll(c.markerPath())
	}
	return checkfile.Replace(c.markerPath(), nil)
}

func (c *courier) saveUncleared(uncleared []alarm.Notified) error {
	if slices.EqualFunc(uncleared, c.savedUncleared, alarm.Notified.IsSame) {
		return nil
	}
	c.savedUncleared = uncleared

	if len(uncleared) == 0 {
		return os.RemoveAll(c.unclearedPath())
	}
	content, err := json.Marshal(uncleared)
	if err != nil {
		return err
	}
	return checkfile.Write(c.unclearedPath(), unclearedMagic, content)
}
