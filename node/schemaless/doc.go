// Package schemaless stores the points of collectors, which declare no tables. A point is a
// timestamp and some fields of one series. Each series has a child table, and each field a column.
//
// A protocol parses a request into a Batch, which stores it in chunks of bounded size:
//
//  1. The points of a chunk are grouped by table and written, on the assumption that they fit.
//     Where points have had to be renamed or converted before, that is done first (fitEarly).
//  2. If the write is refused, the batch asks the leaders for the current schemas and time limits.
//     It creates and widens super tables as the sender's account, rejects the points that can never
//     be stored, and writes the others again. Writing a point twice is harmless.
//
// The Writer remembers the table of each known series as a handle, which the catalog validates at each
// use (catalog.Finder). No schema, right or route is cached here, so ALTER, DROP, UNDROP, REVOKE,
// splits and pipes need no invalidation.
//
// Invariant: if Writer.Write returns nil or a *RejectedError, every point that was not rejected is
// durable. A point is rejected only for a cause that was verified for that point: its syntax, a
// name, a type conflict, a limit, its time, or a later point that rounding has put into its row.
// If the cause is a field, the other fields are durable too.
// Any other failure ends the whole request.
package schemaless
