package exec

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file applies the route.TagHint of a request to the tables of its page.

// applyTagHint sets s.omission if the request has a hint for one of the tags.
func (s *pageScan) applyTagHint() {
	hint := s.request.TagHint
	if hint == nil || !s.TagsOnly {
		return
	}
	tag := catalog.IndexOf(s.src.Schema.Tags(), hint.Tag)
	if tag < 0 {
		return
	}
	if hint.Distinct {
		s.listedValues = map[col.Value]bool{}
	}
	s.omission = &catalog.Omission{Schema: s.src.Schema, Tag: tag, Key: hint.Key, Omits: func(v col.Value) bool {
		isText := v.Type == col.TypeVarchar || v.Type == col.TypeNChar
		if isText && !strings.HasPrefix(v.Text, hint.Prefix) {
			return true
		}
		return s.listedValues[v]
	}}
}

// dropListed removes the tables whose value the page already has, and records the values of the others.
// The tables have passed the filter.
func (s *pageScan) dropListed(tables []*catalog.Table) []*catalog.Table {
	return slices.DeleteFunc(tables, func(t *catalog.Table) bool {
		v := s.omission.ValueOf(t)
		listed := s.listedValues[v]
		alloc.Put(s.scratch, s.listedValues, v, true)
		return listed
	})
}
