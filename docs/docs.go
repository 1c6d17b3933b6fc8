// Package docs embeds the pages for users. Only the console and cmd/tnode import it, so an edit of
// a page recompiles little.
package docs

import (
	"embed"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/manual"
)

//go:embed README.md getting-started guides reference benchmarks
var pages embed.FS

// Images holds the directory "images".
//
//go:embed images
var Images embed.FS

// Manual returns the pages, which it parses at the first call.
var Manual = sync.OnceValue(func() manual.Manual {
	m, err := manual.Load(pages)
	if err != nil {
		panic(err) // embedded files are always readable
	}
	return m
})

// Index returns the search index of the pages, which it builds at the first call. It takes about 1.2 MiB.
var Index = sync.OnceValue(func() *manual.Index { return manual.NewIndex(Manual()) })
