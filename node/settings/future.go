package settings

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file introduces the default of maxFutureTime into a cluster that was created without one. Such a site
// may store forecasts, which the default would begin to reject. So the default applies only after the mnode's
// leader has found no row beyond it. If there is one, the leader sets maxFutureTime to 0.

// MethodHasRowsAfter asks the leader of a vgroup whether it has a row that is later than a time.
const MethodHasRowsAfter rpc.JSON[time.Time, bool] = "settings.rowsafter"

// surveyTimeout bounds the search in one vgroup.
const surveyTimeout = time.Minute

// MaxFuture returns the maxFutureTime that is in force, and whether that is the default. Zero means no limit.
func (r *Resolver) MaxFuture(v *meta.View) (limit time.Duration, isDefault bool) {
	current := r.resolve(v)
	isIntroduced := v.Level.Has(level.Eighth) && v.Setting(conf.FutureUnchecked) == ""
	if !current.futureIsSet && !isIntroduced {
		return 0, true
	}
	return current.config.MaxFutureTime, !current.futureIsSet
}

// introduceMaxFuture decides whether the default applies to an upgraded cluster. It can be repeated after an error.
func (s *Service) introduceMaxFuture(ctx context.Context) error {
	v := s.Host.View()
	if v.Setting(conf.FutureUnchecked) == "" || !s.Host.LeadsMnode() {
		return nil
	}

	if current := s.Resolver.resolve(v); !current.futureIsSet {
		found, err := s.hasRowsAfter(ctx, v, s.Now().Add(current.config.MaxFutureTime))
		if err != nil {
			return err
		}
		if found {
			if err := s.execSoon(ctx, command.SetSetting{Name: conf.MaxFutureTime, Value: "0", Previous: new("")}); err != nil {
				return err
			}
			s.Log.Warn("maxFutureTime is set to 0, because the cluster stores rows beyond its default")
		}
	}
	return s.execSoon(ctx, command.SetSetting{Name: conf.FutureUnchecked})
}

// hasRowsAfter reports whether any database has a row that is later than limit.
func (s *Service) hasRowsAfter(ctx context.Context, v *meta.View, limit time.Time) (bool, error) {
	for _, db := range v.Databases {
		for _, g := range db.Groups {
			call, cancel := context.WithTimeout(ctx, surveyTimeout)
			found, err := MethodHasRowsAfter.Call(call, s.Host.Forward, g, limit)
			cancel()
			if err != nil {
				return false, fmt.Errorf("look for future rows in %s: %w", db.Name, err)
			}
			if found {
				return true, nil
			}
		}
	}
	return false, nil
}

// ServeHasRowsAfter serves MethodHasRowsAfter.
func (s *Service) ServeHasRowsAfter(ctx context.Context, g id.Group, limit time.Time) (bool, error) {
	v, ok := s.Host.Vnode(g)
	if !ok {
		return false, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return false, err
	}

	later := block.Range{From: v.Precision().Of(limit) + 1, To: math.MaxInt64}
	for t := range v.TablesFrom("") {
		if row, err := v.FirstStored(ctx, t, later); row != nil || err != nil {
			return row != nil, err
		}
	}
	return false, nil
}
