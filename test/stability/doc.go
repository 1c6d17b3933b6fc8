// Package stability keeps the promise of docs/reference/stability.md. It contains only tests.
//
// testdata/names.txt lists every stable name, after its kind. The tests read the names from the programs, and fail
// if the list and the programs differ. This command adds new names to the list, and never removes one:
//
//	go test ./test/stability -add
//
// A name becomes a promise when it is released. Until then, its line may be deleted by hand.
//
// The documents decide what is stable: the page excludes names in its last two sections, docs/reference/metrics.md
// selects the metrics, and the comments of package client mark its unstable declarations.
package stability
