// Package history keeps 30 days of a few measurements, and the past alarms, for the console.
//
// Each data host samples itself every five seconds, and fetches the latest sample of the other hosts.
// The history of a host that has failed is therefore still available from the others. Nothing is
// stored in a database, so recording continues without a master.
//
//	Recorder (history.go) ──▶ store (store.go) ──▶ query.go ──▶ /api/v1/history
//	                          four rings in memory
//	                            ▲ load   │ save
//	                            │        ▼
//	                          four files (file.go)
//
// A point summarizes the samples of one step. The points of one step length form a tier. Each tier
// is a ring, and so are the alarms. A record is evicted only by a newer one, never because of its date,
// so a wrong clock cannot erase the history.
//
// Only one goroutine touches the files, and neither sampling nor queries wait for it.
package history
