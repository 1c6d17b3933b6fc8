package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands about rollups. They keep two invariants: a super table is the target
// of at most one rollup, and no chain of rollups leads back to its source.

const (
	maxRollups        = 256
	maxAccountRollups = 64 // for an owner that is not a super user
)

// CreateRollup stores a rollup. It sets the fields ID and Created.
type CreateRollup struct {
	Rollup  meta.Rollup
	Account string `json:",omitempty"` // the sender; empty for a super user
}

func (c CreateRollup) apply(v *meta.View, now time.Time) meta.Result {
	r := c.Rollup
	r.ID, r.Created = uint64(v.Index), now
	if err := CheckRollup(v, r); err != nil {
		return RejectWith(err)
	}
	forgetDroppedRollups(v, func(o meta.Rollup) bool { return o.Target == r.Target })
	noteForeignResults(v, func(o meta.Rollup) bool { return o.Target == r.Target && o.TargetSerial == r.TargetSerial })
	db := mutableDatabase(v, r.Source.Database)
	db.Rollups = append(slices.Clip(db.Rollups), r)
	return meta.Result{Number: r.ID}
}

// CheckRollup returns an error if r cannot be added to v.
func CheckRollup(v *meta.View, r meta.Rollup) error {
	if _, ok := v.Database(r.Source.Database); !ok {
		return meta.Errorf(errcode.NoDatabase, "Database not exist: %s", r.Source.Database)
	}
	return checkAmong(v, v.Rollups(), r)
}

// checkAmong returns an error if r cannot exist together with all. It overwrites all.
func checkAmong(v *meta.View, all []meta.Rollup, r meta.Rollup) error {
	if slices.ContainsFunc(all, func(o meta.Rollup) bool { return o.Name == r.Name }) {
		return meta.Errorf(errcode.StreamExists, "Stream already exists: %s", r.Name)
	}
	owned := 0
	for _, o := range all {
		if o.Target == r.Target {
			return meta.Errorf(errcode.Invalid, "Invalid parameters: another stream writes into %s: choose another target", r.Target)
		}
		if o.Owner == r.Owner {
			owned++
		}
	}
	owner, _ := v.User(r.Owner)
	exceedsShare := owned >= maxAccountRollups && !owner.Super
	if len(all) >= maxRollups || exceedsShare {
		return meta.Errorf(errcode.Invalid, "Invalid parameters: a cluster has at most %d streams, and an ordinary account %d: drop one first", maxRollups, maxAccountRollups)
	}
	// Each table has at most one writer, so the tables from which the source derives form a chain.
	for table := r.Source; table != r.Target; {
		i := slices.IndexFunc(all, func(o meta.Rollup) bool { return o.Target == table })
		if i < 0 {
			return nil
		}
		table = all[i].Source
		all = slices.Delete(all, i, i+1)
	}
	return meta.Errorf(errcode.Invalid, "Invalid parameters: the stream would read its own results, directly or through other streams: choose a target other than %s", r.Target)
}

// checkUndrop returns an error if the rollups of db cannot return with it, for example because another
// rollup has taken a name or a target.
func checkUndrop(v *meta.View, db meta.Database) error {
	for i, r := range db.Rollups {
		if err := checkAmong(v, append(v.Rollups(), db.Rollups[:i]...), r); err != nil {
			return meta.Errorf(errcode.Invalid, "Invalid parameters: stream %s of database %s cannot be restored (%v): DROP the other stream first, or leave the streams behind with UNDROP DATABASE %[2]s AS %[2]s_old", r.Name, db.Name, err)
		}
	}
	return nil
}

// DropRollup removes a rollup, if it exists. Its target remains, and its record moves to
// meta.Database.DroppedRollups.
type DropRollup struct {
	ID      uint64
	Account string `json:",omitempty"` // the sender; empty for a super user
}

func (c DropRollup) apply(v *meta.View, _ time.Time) meta.Result {
	removeRollup(v, c.ID)
	return meta.Result{}
}

func removeRollup(v *meta.View, rollup uint64) {
	all := v.Rollups()
	matches := func(r meta.Rollup) bool { return r.ID == rollup }
	i := slices.IndexFunc(all, matches)
	if i < 0 {
		return
	}
	r := all[i]
	oldest := oldestDroppedToKeep(v)
	forgetDroppedRollups(v, func(o meta.Rollup) bool { return o.ID < oldest || o.Target == r.Target })
	db := mutableDatabase(v, r.Source.Database)
	db.Rollups = rollupsWithout(db.Rollups, matches)
	db.DroppedRollups = append(db.DroppedRollups, r)
}

// oldestDroppedToKeep returns the ID below which dropped rollups must be forgotten, so that one more does
// not exceed maxRollups. The successor of a forgotten rollup needs RECOMPUTE.
func oldestDroppedToKeep(v *meta.View) uint64 {
	var ids []uint64
	for _, db := range v.Databases {
		for _, r := range db.DroppedRollups {
			ids = append(ids, r.ID)
		}
	}
	if len(ids) < maxRollups {
		return 0
	}
	slices.Sort(ids)
	return ids[len(ids)-maxRollups+1]
}

func forgetDroppedRollups(v *meta.View, matches func(meta.Rollup) bool) {
	for i := range v.Databases {
		db := &v.Databases[i]
		db.DroppedRollups = rollupsWithout(db.DroppedRollups, matches)
	}
	for i := range v.Trash {
		db := &v.Trash[i].Database
		db.DroppedRollups = rollupsWithout(db.DroppedRollups, matches)
	}
}

// NoteForeignResults sets meta.Rollup.HasForeignResults of a rollup that was dropped or is in the trash.
type NoteForeignResults struct {
	ID      uint64
	Account string `json:",omitempty"` // the rollup's owner
}

func (c NoteForeignResults) apply(v *meta.View, _ time.Time) meta.Result {
	noteForeignResults(v, func(r meta.Rollup) bool { return r.ID == c.ID })
	return meta.Result{}
}

func noteForeignResults(v *meta.View, matches func(meta.Rollup) bool) {
	note := func(list *[]meta.Rollup) {
		if i := slices.IndexFunc(*list, matches); i >= 0 {
			*list = slices.Clone(*list)
			(*list)[i].HasForeignResults = true
		}
	}
	for i := range v.Databases {
		note(&v.Databases[i].DroppedRollups)
	}
	for i := range v.Trash {
		note(&v.Trash[i].Rollups)
		note(&v.Trash[i].DroppedRollups)
	}
}

// rollupsWithout returns a new slice, which is nil if it is empty.
func rollupsWithout(list []meta.Rollup, matches func(meta.Rollup) bool) (kept []meta.Rollup) {
	for _, r := range list {
		if !matches(r) {
			kept = append(kept, r)
		}
	}
	return kept
}
