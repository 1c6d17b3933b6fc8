package query

import (
	"iter"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode"
)

// sourcesAmong is like sourcesFrom, but yields only the sources with one of the sorted names, unless names is nil.
func sourcesAmong(v *vnode.Vnode, names []string, first string) iter.Seq[*source] {
	if names == nil {
		return sourcesFrom(v, first)
	}
	skipped, _ := slices.BinarySearch(names, first)
	return func(yield func(*source) bool) {
		for _, name := range names[skipped:] {
			if src, missing := sourceOf(v, name); missing == nil && !yield(src) {
				return
			}
		}
	}
}
