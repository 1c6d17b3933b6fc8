// Package undo brings back what DROP and DELETE have put into the trash. It runs UNDROP, UNDELETE, PURGE,
// SHOW DROPPED and SHOW DELETES, which the query engine has authorized.
//
// An object whose name is free leaves the trash without a copy (trash.go). Otherwise its rows are merged
// into another object, like those of a backup (undropmerge.go). Deleted rows are written again (undelete.go).
//
// The package stores nothing: the mnode and the vgroups own the trash. After an interruption, the user
// repeats the statement. docs/reference/trash.md has the rules.
package undo
