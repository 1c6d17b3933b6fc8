package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// Scrub reads everything that this replica has stored and checks it. After each
// piece rest is called with its bytes: how long it takes is how gentle the scrub is.
//
// The error is an ErrDamaged if the disk does not return what was written to it. Then
// the replica goes on, and Damage says so from now on. Any other one says why there was
// no end: ctx, ErrClosed, ErrReplaced, or what kept it from reading.
func (v *Vnode) Scrub(ctx context.Context, rest func(ctx context.Context, bytes int) error) error {
	s, err := v.enter()
	if err != nil {
		return err
	}
	defer s.leave()
	ctx, done := s.during(ctx)
	defer done()
	view := s.view()
	defer view.Close()
	err = view.Check(func(bytes int) error { return cmp.Or(rest(ctx, bytes), context.Cause(ctx)) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, ErrDamaged) {
		s.setDamage(err.Error())
	}
	return err
}

// Damage is what a scrub has found wrong with what this replica has stored, in this run
// or a former one; empty: nothing.
func (v *Vnode) Damage() string {
	if text := v.current.Load().damage.Load(); text != nil {
		return *text
	}
	return ""
}

// damageName is the file that says what is wrong with a state.
const damageName = "damaged"

// setDamage notes that something is wrong with the state, for as long as there is one.
func (s *state) setDamage(text string) {
	if !s.damage.CompareAndSwap(nil, &text) {
		return // the first finding is enough
	}
	if err := checkfile.Replace(filepath.Join(s.dir, damageName), []byte(text+"\n")); err != nil {
		s.log.Warn("damage can't be noted: after a restart it may not be found again", "err", err)
	}
}

// loadDamage reads what a former run has noted.
func (s *state) loadDamage() error {
	b, err := os.ReadFile(filepath.Join(s.dir, damageName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read what is damaged: %w", err)
	}
	text := strings.TrimSpace(string(b))
	s.damage.Store(&text)
	return nil
}
