package changelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file stores the records of a write, on the leader of the write's vgroup and in the writer's goroutine.
//
// If the log does not answer, a write waits long enough for a failover. Then a collector's write proceeds without its records,
// and any other fails. A collector may give up and resend sooner than that, so the wait is counted from the first attempt that
// the log has left unanswered, whichever write has made it. After that no write waits, until Run finds that the log answers again.

const (
	// patience exceeds a failover with the creation of the log, and is below the default of maxRetryWaitTime.
	patience   = 15 * time.Second
	retryPause = 50 * time.Millisecond

	// unrecordedAlarm is how long CHANGES_UNRECORDED lasts after the last such change.
	unrecordedAlarm = time.Hour

	// hostAccount is the account of a write that the cluster makes by itself, as when it hands back rows.
	hostAccount = "(host)"
)

// recorderState is what the writes on one host share.
type recorderState struct {
	mu       sync.Mutex
	nextTime int64 // no record of this process has this timestamp or a later one

	unansweredSince time.Time // zero if the log has answered the last attempt

	unrecorded     int64 // values, since the alarm was raised
	lastUnrecorded time.Time
	lastCause      string
}

// Of returns the vnode.ChangeLog of a vgroup.
func (s *Service) Of(g id.Group) vnode.ChangeLog { return groupLog{s, g} }

// IsOwn reports whether a vgroup belongs to the log. Its tables expire after their last record.
func (s *Service) IsOwn(g id.Group) bool {
	view := s.Host.View()
	group, _ := view.Group(g)
	return view.IsChangeLog(group.Database)
}

type groupLog struct {
	service *Service
	group   id.Group
}

// database returns the database of the vgroup, and whether it is one whose changes can be recorded.
func (l groupLog) database() (meta.Database, bool) {
	view := l.service.Host.View()
	group, _ := view.Group(l.group)
	db, exists := view.Database(group.Database)
	isOwn := db.Name == meta.AlarmDatabase || view.IsChangeLog(db.Name)
	return db, exists && !isOwn && view.Level.Has(level.Eighth)
}

// Covers implements vnode.ChangeLog.
func (l groupLog) Covers() func(table, stable string) bool {
	db, ok := l.database()
	if !ok {
		return sql.ChangeOptions{Off: true}.Covers
	}
	return db.Changes.Covers
}

// Record implements vnode.ChangeLog.
func (l groupLog) Record(ctx context.Context, isDelivery bool, find func(add func(vnode.Change) error) error) error {
	db, _ := l.database()
	r := &recording{service: l.service, group: l.group, db: db, account: cmp.Or(rpc.WriterOf(ctx), hostAccount)}
	r.isRevert = ctx.Value(revertKey{}) != nil
	r.mayProceed = isDelivery || onlyInserts(l.service.Host.View(), r.account, db.Name)

	err := find(func(c vnode.Change) error {
		r.add(c)
		if r.bytes < ingest.MaxWriteBytes/2 {
			return nil
		}
		return r.flush(ctx)
	})
	if errors.Is(err, fault.ErrDamaged) && r.mayProceed {
		r.service.recorder.skip(0, r.describe(err))
		err = nil
	}
	if err != nil {
		return err
	}
	return r.flush(ctx)
}

// onlyInserts reports whether an account is a collector's: it has WRITE on no table of the database.
func onlyInserts(view *meta.View, account, database string) bool {
	u, exists := view.User(account)
	writes := func(g meta.Grant) bool { return u.MayWrite(database, g.Table, "") }
	return exists && !u.Super && !slices.ContainsFunc(u.Grants, writes)
}

// A recording collects the records of one write.
type recording struct {
	service    *Service
	group      id.Group
	db         meta.Database
	account    string
	isRevert   bool
	mayProceed bool  // the write must not fail for lack of its records
	failure    error // of the first flush that has failed; later ones do not try

	rows    []ingest.TableRows
	table   string // whose records the last of rows has
	records int64
	bytes   int
}

// recordWidth is the number of columns of a record.
const recordWidth = 8

func (r *recording) add(c vnode.Change) {
	if len(r.rows) == 0 || c.Table != r.table {
		stable := col.Value{}
		if c.Stable != "" {
			stable = text(c.Stable)
		}
		r.table = c.Table
		r.rows = append(r.rows, ingest.TableRows{
			Table: childName(r.db.Name, r.account, c.Table, c.Stable), SuperTable: r.db.Name,
			TagNames: tagNames, TagValues: []col.Value{text(r.account), text(c.Table), stable},
		})
		r.bytes += r.rows[len(r.rows)-1].Bytes()
	}

	var rowTime col.Value
	if !c.IsTag {
		rowTime = timestamp(nanosOf(c.Time, r.db.Options.TimeUnit()))
	}
	oldNumber, oldText := loggedOf(c.Old).columns()
	newNumber, newText := loggedOf(c.New).columns()
	record := ingest.TableRows{Values: []col.Value{
		{}, rowTime, text(c.Column), oldNumber, newNumber, oldText, newText, col.Bool(r.isRevert),
	}}

	last := &r.rows[len(r.rows)-1]
	last.Values = append(last.Values, record.Values...)
	r.records++
	r.bytes += record.Bytes()
}

// flush stores the collected records. It returns an error if the write must fail.
func (r *recording) flush(ctx context.Context) error {
	rows, records := r.rows, r.records
	r.rows, r.records, r.bytes = nil, 0, 0
	if records == 0 {
		return nil
	}

	first := r.service.recorder.allocateTimes(r.service.Now(), records)
	next := first
	for _, t := range rows {
		for record := range slices.Chunk(t.Values, recordWidth) {
			record[0] = timestamp(next)
			next++
		}
	}

	if r.failure == nil {
		r.failure = r.service.store(ctx, r.db.Name, rows)
		if err := r.checkLeader(ctx); err != nil {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case r.failure != nil && !r.mayProceed:
		return &sql.Error{Code: errcode.Busy, Text: fmt.Sprintf(
			"the write would replace stored values of %s, and was not run because they cannot be recorded now: %v; "+
				"see tnode status, and try again", r.db.Name, r.failure)}
	case r.failure != nil:
		r.service.recorder.skip(records, r.describe(r.failure))
	}
	rpc.AddChanged(ctx, rpc.Changed{Values: records, First: first, Last: next - 1})
	return nil
}

// checkLeader returns an error if the records have failed because this host was frozen or cut off. The write then belongs
// to the new leader, which can record it.
func (r *recording) checkLeader(ctx context.Context) error {
	v, ok := r.service.Host.Vnode(r.group)
	if r.failure == nil || !ok {
		return nil
	}
	return v.ReadIgnoringSeal(ctx)
}

func (r *recording) describe(cause error) string {
	where := sql.TableName{Database: r.db.Name, Name: r.table}.String()
	if r.table == "" {
		where = r.db.Name
	}
	return fmt.Sprintf("the last by %s in %s, when %v", r.account, where, cause)
}

// store writes records, and creates the log if necessary. caller is the context of the write that they belong to.
func (s *Service) store(caller context.Context, database string, rows []ingest.TableRows) error {
	// The values of caller, such as its account and its statement IDs, must not apply to the records.
	ctx, cancel := context.WithDeadline(context.Background(), s.recorder.begin())
	defer cancel()
	defer context.AfterFunc(caller, cancel)()

	for ctx.Err() == nil {
		err := s.write(ctx, database, rows)
		if err == nil || ctx.Err() == nil && !isTransient(err) {
			s.recorder.answered()
			return err
		}
		_ = loop.Pause(ctx, retryPause) // the loop tests ctx
	}
	return fmt.Errorf("the database %s does not answer", s.tableOf(database).Database)
}

// probe finds out whether a log that has left an attempt unanswered accepts writes again.
func (s *Service) probe(ctx context.Context) error {
	if !s.recorder.isUnanswered() {
		return nil
	}
	ctx, cancel := s.Engine.WithMaxWait(ctx)
	defer cancel()

	err := s.Create(ctx, "")
	log, _ := s.Host.View().ChangeLog()
	for i := 0; i < len(log.Groups) && err == nil; i++ {
		_, err = methodRevert.Call(ctx, s.Host.Forward, log.Groups[i], nil) // it commits an entry, and changes nothing
	}
	if !isTransient(err) {
		s.recorder.answered()
	}
	return err
}

// write makes one attempt. It can be repeated, because the rows have their timestamps.
func (s *Service) write(ctx context.Context, database string, rows []ingest.TableRows) error {
	if log, exists := s.Host.View().ChangeLog(); exists {
		_, err := s.Writer.Write(ctx, session, log.Name, rows)
		if !outcome.HasCodeOf(err, fault.ErrNoStable, fault.ErrNoTable) {
			return err
		}
	}
	if err := s.Create(ctx, database); err != nil {
		return err
	}
	_, err := s.Writer.Write(ctx, session, s.tableOf(database).Database, rows)
	return err
}

// isTransient reports whether err ends by itself, as after a failover or while the log is being created. A full disk does not.
func isTransient(err error) bool {
	if err == nil {
		return false
	}
	if o := outcome.Of(err); o == outcome.Unknown || o == outcome.Elsewhere {
		return true
	}
	return slices.Contains([]uint16{errcode.Conflict, errcode.Creating, errcode.OutOfService}, outcome.Coded(err).Code)
}

// allocateTimes returns the first of n consecutive timestamps.
func (st *recorderState) allocateTimes(now time.Time, n int64) int64 {
	st.mu.Lock()
	defer st.mu.Unlock()
	first := max(st.nextTime, now.UnixNano())
	st.nextTime = first + n
	return first
}

// begin notes an attempt to store records, and returns its deadline.
func (st *recorderState) begin() time.Time {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.unansweredSince.IsZero() {
		st.unansweredSince = time.Now()
	}
	return st.unansweredSince.Add(patience)
}

func (st *recorderState) answered() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.unansweredSince = time.Time{}
}

// isUnanswered reports whether the log has answered no attempt for a while.
func (st *recorderState) isUnanswered() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return !st.unansweredSince.IsZero() && time.Since(st.unansweredSince) > checkInterval
}

// skip counts values that are replaced without a record.
func (st *recorderState) skip(values int64, cause string) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if time.Since(st.lastUnrecorded) > unrecordedAlarm {
		st.unrecorded = 0
	}
	st.unrecorded += values
	st.lastUnrecorded, st.lastCause = time.Now(), cause
}

func (s *Service) unrecordedFindings(host string) []alarm.Finding {
	st := &s.recorder
	st.mu.Lock()
	defer st.mu.Unlock()
	if time.Since(st.lastUnrecorded) > unrecordedAlarm {
		return nil
	}

	count := fmt.Sprintf("%d stored values were", st.unrecorded)
	switch st.unrecorded {
	case 0: // the rows could not be read
		count = "stored values may have been"
	case 1:
		count = "1 stored value was"
	}
	return []alarm.Finding{{
		Code: alarm.ChangesUnrecorded, Object: host,
		Description: count + " replaced without a record, so that collectors and pipes could continue; " + st.lastCause,
		Action: "if tnode status still shows a fault, repair that; only a backup has the old values; " +
			"the alarm ends an hour after the last such change",
	}}
}
