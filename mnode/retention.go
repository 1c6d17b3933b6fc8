package mnode

import (
	"math"
	"slices"
	"strconv"
	"time"
)

// optionRetention is among Options.Others, where programs without pipes have always kept it.
const optionRetention = "wal_retention_size"

// Unless a database says otherwise. Beyond that comparing rows is cheaper than shipping the log, and a
// start, which reads all of it, takes too long.
const (
	defaultRetentionBytes = 8 << 30
	retentionPartOfDisk   = 10
)

// RetentionBytes is how much log a replica may pin for pipes, on a disk of this size (zero: not known).
// Without a bound it is math.MaxInt64.
func (o Options) RetentionBytes(diskBytes uint64) uint64 {
	text, _ := o.Other(optionRetention)
	kib, _ := strconv.ParseInt(text, 10, 64) // zero if it is not said
	switch {
	case kib < 0 || kib > math.MaxInt64>>10:
		return math.MaxInt64
	case kib > 0:
		return uint64(kib) << 10
	case diskBytes == 0:
		return defaultRetentionBytes
	}
	return min(defaultRetentionBytes, diskBytes/retentionPartOfDisk)
}

// AlterRetention sets WAL_RETENTION_SIZE of a database.
type AlterRetention struct {
	Name string
	KiB  int64 // 0: the default; -1: no bound
}

func (c AlterRetention) apply(v *View, _ time.Time) Result {
	db := v.databaseNamed(c.Name)
	if db == nil {
		return refuse(CodeNoDatabase, "Database not exist: %s", c.Name)
	}
	o := db.Options
	o.Others = slices.DeleteFunc(slices.Clone(o.Others), func(x Option) bool { return x.Name == optionRetention })
	o.Others = append(o.Others, Option{optionRetention, strconv.FormatInt(c.KiB, 10)})
	if err := o.Check(); err != nil {
		return refuseWith(err)
	}
	db.Options = o.normal()
	return Result{}
}
